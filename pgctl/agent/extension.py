"""What a feature adds to the agent. `wiring` hands each part to the code that runs it."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field

from pgctl.agent.shared.handlers import Handlers
from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.tasks import Task
from pgctl.agent.workers.job_kinds.table import JobFunctions
from pgctl.postgresql.instance import CloneMethod, Instance
from pgctl.postgresql.server.state import Completion


@dataclass(frozen=True, slots=True)
class Extension:
    """The agent's part of one feature, or of all of them (`combined`)."""

    jobs: JobFunctions = field(default_factory=dict)
    handlers: Handlers = ()
    """Of those with the same method and path, the first whose verb a request has is taken."""
    probes: tuple[Completion, ...] = ()
    cleanups: tuple[Callable[[Instance], object], ...] = ()
    """They repair what a crash left, before the first cycle. A ServerError keeps the agent from starting."""
    tasks: tuple[Callable[[SharedServices], Iterable[Task]], ...] = ()
    """Each returns rows for the table of tasks. It is called once, before the first cycle."""
    clone_methods: Mapping[str, CloneMethod] = field(default_factory=dict)
    """By their name in create_replica_methods."""


def combine(extensions: Iterable[Extension]) -> Extension:
    """All of them as one, in the given order."""
    both = Extension()
    for each in extensions:
        both = Extension(
            {**both.jobs, **each.jobs},
            (*both.handlers, *each.handlers),
            both.probes + each.probes,
            both.cleanups + each.cleanups,
            both.tasks + each.tasks,
            {**both.clone_methods, **each.clone_methods},
        )
    return both
