"""The entry point of `pgctl`. It imports the program inside `main`, so that Ctrl-C during the import prints no traceback."""

import atexit
import gc
import io
import os
import sys

_SERVICE = ["proxy", "follow"]
"""systemd runs this command. It takes an end by SIGTERM for a clean stop, and the exit status 1 for a failure."""


def main() -> str:
    """Runs one command and exits. Returns the exit message only if Ctrl-C came before the command began."""
    gc.set_threshold(100_000)  # collecting garbage during the imports would take a tenth of the time of `list`
    atexit.register(gc.freeze)  # and collecting it at the exit a seventh
    sys.stdout = sys.stdout or _null_stream()
    sys.stderr = sys.stderr or _null_stream()
    try:
        from pgctl.config import privileges

        privileges.enable_protection()
        from pgctl.primitives import signals

        if sys.argv[1:3] != _SERVICE:
            signals.install_handlers()
        with signals.deferred():
            from pgctl.cli.program import cli
        cli()
    except KeyboardInterrupt:  # only during the import: later the program handles Ctrl-C itself
        return "error: interrupted, and nothing was changed"
    finally:
        _discard_unwritten_output()
    return ""


def _null_stream() -> io.TextIOWrapper:
    """Returns a stream in place of one that the caller has closed, for which Python has None."""
    return open(os.devnull, "w", encoding="utf-8")


def _discard_unwritten_output() -> None:
    """Keeps Python from exiting with a status of its own, because it still cannot write what it has buffered."""
    for stream in (sys.stdout, sys.stderr):
        try:
            stream.flush()
        except OSError:
            os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())


if __name__ == "__main__":
    main()
