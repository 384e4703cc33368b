"""The entry point of `pgctl-agent`."""

import gc
import sys

from pgctl.agent import program


def main() -> int:
    """Runs the program, and returns its exit code."""
    gc.freeze()  # the objects that the imports created live forever, so the garbage collector need not visit them
    return program.main()


if __name__ == "__main__":
    sys.exit(main())
