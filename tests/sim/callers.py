"""How a command is called: its options, the answer to its question, and what goes wrong at that end. Values only."""

from dataclasses import dataclass, fields

KILLED = "SIGKILL"
SIGINT, SIGTERM, SIGHUP = SIGNALS = ("SIGINT", "SIGTERM", "SIGHUP")
DEADLINE = "deadline"
REQUEST_LOST, REQUEST_LATE, ANSWER_LOST = OF_REQUESTS = ("request lost", "request late", "answer lost")
STDOUT_FAILS, OUTPUT_FAILS = OF_OUTPUT = ("stdout fails", "all output fails")
TROUBLES = (KILLED, *SIGNALS, DEADLINE, *OF_REQUESTS, *OF_OUTPUT)


@dataclass(frozen=True, repr=False)
class Caller:
    """The defaults are those of `yes | pgctl ...`."""

    options: tuple[str, ...] = ()
    """These words follow the command's own."""
    global_options: tuple[str, ...] = ()
    has_terminal: bool = False
    answers_after: float = 0.0
    """On a terminal, the first question is answered so many seconds after the work has begun."""
    trouble: str = ""
    step: int = 0
    """The trouble is timed from the run's n-th request that can change something, or with 0 from its start."""
    delay: float = 0.0
    """Seconds from then. The trouble of a request strikes the first one after that time, which may be a reading."""
    late_by: float = 0.0

    def __repr__(self) -> str:
        given = (each.name for each in fields(self) if getattr(self, each.name) != each.default)
        return f"Caller({', '.join(f'{name}={getattr(self, name)!r}' for name in given)})"
