"""Plays the guides for Patroni's users on the hosts that tests/hosts/test_rehearsal_patroni.py has booted."""

import argparse
import sys
import time
from pathlib import Path

from tabulate import tabulate

from tests.hosts.shell import Failed
from tests.rehearsal.patroni import layouts, procedures
from tests.rehearsal.patroni.stage import Team


def perform(stage, name):
    """Returns its row of the table. Raises Failed."""
    print(f"\n=== {name}, at {time.strftime('%X')}")
    stage.begin()
    others = stage.read_others()
    events = [] if name == "fleet" else stage.ask("history --events")  # no machine has pgctl before that
    procedures.ORDER[name](stage)
    stage.verify(others, events)
    (writer,) = stage.writers
    return name, f"{time.time() - stage.begun:.0f} s", f"{writer.gap(stage.begun):.1f} s", len(writer.acknowledged)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("outside", type=Path, help="it is made when the cluster has been built")
    parser.add_argument("layout", choices=layouts.LAYOUTS)
    parser.add_argument("names", nargs="*", help=f"by default all: {' '.join(procedures.ORDER)}")
    options = parser.parse_args()
    if unknown := [name for name in options.names if name not in procedures.ORDER]:
        parser.error(f'there is no procedure "{unknown[0]}"')
    layout = layouts.LAYOUTS[options.layout]
    rows = []
    try:
        if not options.outside.exists():
            layouts.build(layout)
            options.outside.mkdir()
        stage = Team(options.outside, layout)
        stage.start_clients()
        for name in options.names or procedures.ORDER:  # each begins where the last has ended, so a failure ends the run
            rows.append(perform(stage, name))
    except Failed as error:
        print(f"FAILED: {error}")
        return 1
    finally:
        print(f"\n{tabulate(rows, ('procedure', 'took', 'longest gap', 'rows so far, none lost'))}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
