"""`make chaos`: a real cluster on three hosts of its own, faults in an order that the seed tells, and invariants that hold.

`--first N` begins with the round N of the seed, to play one again. Ends with 1 when an invariant was broken.
"""

import os
import signal
import sys
import tempfile
from pathlib import Path

import click

from tests.chaos import play
from tests.chaos.hosts import APART


@click.command()
@click.option("--minutes", default=30.0, show_default=True)
@click.option("--seed", default=1, show_default=True)
@click.option("--first", default=0, show_default=True, help="The round to begin with.")
@click.option("--rounds", default=10**9, help="How many rounds at most.")
@click.option("--dcs", default="etcd3", show_default=True)
@click.option("--sync", is_flag=True, help="With synchronous replication.")
@click.option("--fast-failover", "fast", is_flag=True, help="With that setting; it needs --sync.")
def main(minutes: float, seed: int, first: int, rounds: int, dcs: str, sync: bool, fast: bool) -> None:
    if "CHAOS_USER" not in os.environ:
        os.environ.update(CHAOS_USER=str(os.getuid()), CHAOS_GROUP=str(os.getgid()))
        os.execvp(APART[0], [*APART, sys.executable, "-m", "tests.chaos", *sys.argv[1:]])
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # the first process of a namespace would not hear of it
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
        sys.exit(play.play(Path(directory), dcs, seed, range(first, first + rounds), minutes, synchronous=sync, fast=fast))


if __name__ == "__main__":
    main()
