"""The entry point of `pgctl`. It imports the program when it starts, so that Ctrl-C is answered from the beginning."""

import atexit
import gc
from importlib import import_module


def main() -> str:
    """Runs one command and exits. Returns only when it was interrupted before it began: what the program exits with."""
    gc.set_threshold(100_000)  # collecting garbage during the imports would take a tenth of the time of `list`
    atexit.register(gc.freeze)  # and collecting it at the exit a seventh
    try:
        import_module("pgctl.cli.program").cli()
    except KeyboardInterrupt:  # while modules load; later the program tells what was ordered
        return "error: interrupted, and nothing was changed"
    return ""


if __name__ == "__main__":
    main()
