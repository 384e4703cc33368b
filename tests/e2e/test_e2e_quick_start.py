"""Every command of the quick start succeeds on the demo, and brings about what the page waits for."""

from pathlib import Path

import pytest

from tests.docs import quick_start

pytestmark = [pytest.mark.e2e, pytest.mark.store("sqlite"), pytest.mark.slow]


def test_the_quick_start_works_as_written(tmp_path: Path) -> None:
    with quick_start.demo(tmp_path) as shell:
        quick_start.played(shell)
        assert "80" in shell.output("pgctl query -c 'SHOW max_connections'")
