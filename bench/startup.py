"""The processor time of `pgctl --help` and `pgctl <TAB>`, against that of `python -c "import click"`."""

import argparse
import os
import resource
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

from bench import lab
from tests import report

_LIMIT = 1.3
_TAB = {"_PGCTL_COMPLETE": "bash_complete", "COMP_WORDS": "pgctl ", "COMP_CWORD": "1"}


def _processor_time(command: list[str], variables: Mapping[str, str]) -> float:
    """Returns the seconds that a command runs on a processor."""
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    subprocess.run(command, env={**os.environ, **variables}, stdout=subprocess.DEVNULL, check=True, timeout=60)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime


def main() -> None:
    """Measures and prints."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=30, help="how often (%(default)s)")
    options, _ = parser.parse_known_args()  # `make bench` also passes the options of a cluster
    lab.compile_modules()
    program = str(Path(sys.executable).with_name("pgctl"))
    bare = [sys.executable, "-c", "import click"]
    report.head("processor time of the command line's start")
    for name, command, variables in (("--help", [program, "--help"], {}), ("<TAB>", [program], _TAB)):
        ratios = [_processor_time(command, variables) / _processor_time(bare, {}) for _ in range(options.count)]
        report.row(f'pgctl {name} : python -c "import click"', ratios, _LIMIT, "times")


if __name__ == "__main__":
    main()
