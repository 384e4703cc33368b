"""What this feature adds to the verdict on a cluster. Pure."""

import math
from collections.abc import Iterator
from datetime import UTC, datetime

from pgctl.backup import checks, repository
from pgctl.model.backup import RepositoryState
from pgctl.primitives.units import show_duration
from pgctl.verdict.checks import Extension
from pgctl.verdict.reading import Reading

_KEY_SHOWN_WITHIN = 30 * 86400


def _lines(reading: Reading) -> Iterator[tuple[str, str]]:
    pair = reading.cluster.settings.pair if reading.cluster is not None else None
    if reading.cluster is not None and pair is not None and repository.of_partner(reading.cluster.settings):
        yield "Backups", f"taken by {pair.partner}; they continue from here after a promotion"
    elif reading.cluster is not None:
        first, second = reading.cluster.backup
        now = reading.now.timestamp()
        yield "Backups", _summary(first, now) if first.repository else _own(reading)
        if second.repository:
            yield "Backups 2", _summary(second, now)
        if expiring := [finding.problem for finding in checks.expiring_keys(reading.cluster, reading, _KEY_SHOWN_WITHIN)]:
            yield "Warning", "; ".join(expiring)


def _summary(state: RepositoryState, now: float) -> str:
    if state.displaced_by:
        return f"none; another cluster owns the repository ({state.displaced_by})"
    needs = f"; without pgctl, `pgbackrest restore` needs {state.restore_options}" if state.restore_options else ""
    return f"{_restorable(state, now)}; {_tested(state, now)}{needs}"


def _restorable(state: RepositoryState, now: float) -> str:
    if state.repository_error:
        return "what is restorable is unknown, as the repository cannot be used"
    if not state.restorable_from:
        return "nothing is restorable yet"
    # The minute is rounded up, and an old date has its year, so that `recover --to` accepts the time as it is printed.
    first = datetime.fromtimestamp(math.ceil(state.restorable_from / 60) * 60, UTC)
    year = f" {first.year}" if now - state.restorable_from > 360 * 86400 else ""
    return (
        f"restorable from {first:%b} {first.day}{year} {first:%H:%M} UTC to {show_duration(now - state.restorable_to)} ago"
    )


def _tested(state: RepositoryState, now: float) -> str:
    test = state.last_test
    if test is None:
        return "no restore test yet"
    ago = f"{show_duration(now - test.ended)} ago"
    return f"the restore test failed {ago}" if test.error else f"restore tested {ago}, in {show_duration(test.duration)}"


def _own(reading: Reading) -> str:
    """What is known of backups that pgctl does not take."""
    leader = reading.by_name.get(reading.last_leader)
    ended = leader.report.last_backup if leader else None
    if ended is None:
        return "none known; `pgctl backup enable` sets them up"
    return f"taken by another program; the last ended {show_duration(reading.now.timestamp() - ended)} ago"


EXTENSION = Extension(checks.CHECKS, _lines)
