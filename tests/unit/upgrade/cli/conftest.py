"""The fixtures of the command line's tests."""

from tests.unit.cli.conftest import cluster, prod, while_waiting

__all__ = ["cluster", "prod", "while_waiting"]
