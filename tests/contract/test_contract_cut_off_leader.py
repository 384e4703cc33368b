"""A store's leader that is cut off from the other servers, in network namespaces, and is still asked."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.contract.cut_off_leader import APART, KINDS
from tests.contract.own_network import NEEDS, why_not

pytestmark = [pytest.mark.contract, pytest.mark.needs("ip")]

LONG = ("etcd", "consul", "kubernetes")
"""What etcd3 shows already; and servers that may take half a minute to find each other again, or to begin."""


@pytest.mark.parametrize("kind", [pytest.param(kind, marks=pytest.mark.slow) if kind in LONG else kind for kind in KINDS])
def test_a_leader_of_the_store_that_was_cut_off_tells_nothing_old_and_lends_nothing(kind: str, tmp_path: Path) -> None:
    """Of its holder's belief as of its values; and all is well once it hears from the others again."""
    if reason := why_not():
        pytest.skip(reason)
    NEEDS[kind]()
    seen = subprocess.run(
        [*APART, sys.executable, "-m", "tests.contract.cut_off_leader", kind, str(tmp_path)],
        capture_output=True,
        text=True,
        timeout=240,
        check=False,
    )
    assert seen.returncode == 0, seen.stdout + seen.stderr
