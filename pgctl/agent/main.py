"""The entry point of `pgctl-agent`. It imports the program inside `main`, so that it can do that more cheaply."""

import gc
import sys


def main() -> int:
    """Runs the program, and returns its exit code."""
    gc.disable()  # collecting garbage during the imports would take a fifth of the start
    from pgctl.agent import program

    gc.collect()  # else their garbage would be frozen too
    gc.freeze()  # what the imports have made stays, so no later collection needs to visit it
    gc.enable()
    return program.main()


if __name__ == "__main__":
    sys.exit(main())
