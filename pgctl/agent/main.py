"""The entry point of `pgctl-agent`."""

import gc
import sys

from pgctl.agent import program


def main() -> int:
    """Runs the program, and returns its exit code."""
    gc.freeze()  # what the imports have made stays, so no later collection needs to visit it
    return program.main()


if __name__ == "__main__":
    sys.exit(main())
