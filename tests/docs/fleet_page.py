"""Plays the guide's page on a fleet, with four clusters of the released Patroni (`scripts/develop/peer.sh`) on one etcd.

    scripts/run.sh python -m tests.docs.fleet_page > page.md && mv page.md docs/guide/fleet.md

records the output.
"""

import sys
import tempfile
from collections.abc import Mapping
from pathlib import Path

from tests import isolation
from tests.docs.pages import DOCS
from tests.docs.quick_start import COMMAND, Shell
from tests.e2e import fleet as fleets
from tests.e2e.patroni_peer import PATRONI, SETTINGS, MixedCluster

PAGE = DOCS / "guide/fleet.md"


def prepare(fleet: Mapping[str, MixedCluster]) -> None:
    """Gives the clusters their past: two switchovers, a lost standby, a forgotten pause, and a changed parameter."""
    for scope in ("shop-us", "billing"):
        fleet[scope].patronictl("switchover", "--candidate", "pg2", "--force").check_returncode()
        fleet[scope].wait_healthy()
    search = fleet["search"]
    search.lose_host("pg2")
    for scope in ("billing", "shop-eu", "shop-us"):
        fleets.change(fleet[scope], "shared_buffers=24MB")
    fleet["billing"].patronictl("pause", "--wait").check_returncode()
    search.wait("the key of pg2 has expired", lambda: search.member("pg2") is None)


def played(directory: Path) -> str:
    """Returns the page with this run's output below each command."""
    with fleets.running(directory, dict.fromkeys(("billing", "search", "shop-eu", "shop-us"), PATRONI), SETTINGS) as fleet:
        prepare(fleet)
        shell = Shell(directory)
        return COMMAND.sub(lambda found: found[1] + shell.type(found[2])[1], PAGE.read_text())


if __name__ == "__main__":
    isolation.isolate()
    with tempfile.TemporaryDirectory() as place:
        sys.stdout.write(played(Path(place)))
