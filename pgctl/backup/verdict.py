"""Adds the checks of the backups, and the `Backups` lines of `pgctl status`, to the verdict on a cluster. Pure."""

import math
from collections.abc import Iterator
from datetime import UTC, datetime

from pgctl.backup import checks, repository
from pgctl.model.features.backups import Ordinal, RepositoryState
from pgctl.model.overview import agent_advice
from pgctl.primitives.units import show_duration
from pgctl.verdict.checks import Extension
from pgctl.verdict.reading import Reading

_KEY_SHOWN_WITHIN = 30 * 86400
_AGE_SHOWN_AFTER = 60.0
_CHECK_HOLDS_FOR = 900.0
"""A check of the repository counts for this many seconds. By then the leader has missed two further ones."""


def _status_lines(reading: Reading) -> Iterator[tuple[str, str]]:
    """Yields the label and the text of each line."""
    if reading.known_cluster is not None and reading.known_cluster.settings.staging_copy:
        yield "Copy", "this is a staging copy, restored from a backup of another cluster"
    cluster = reading.cluster
    if cluster is None:
        return
    settings = cluster.settings
    if settings.pair is not None and repository.location_after_promotion(settings):
        yield "Backups", f"taken by {settings.pair.partner}; they continue from here after a promotion"
        return
    first, second = cluster.backup
    now = reading.now.timestamp()
    is_managed = first.repository or repository.location_in_use(settings)
    yield "Backups", _summary(first, now) if is_managed else _describe_unmanaged_backups(reading)
    if second.repository or repository.location_in_use(settings, Ordinal.SECOND):
        yield "Backups 2", _summary(second, now)
    if expiring := [finding.problem for finding in checks.expiring_keys(cluster, reading, _KEY_SHOWN_WITHIN)]:
        yield "Warning", "; ".join(expiring)


def _summary(state: RepositoryState, now: float) -> str:
    if state.displaced_by:
        return f"none; another cluster owns the repository ({state.displaced_by})"
    if state.repository_error:  # an earlier restore test says nothing of what is there now
        return "what is restorable is unknown, as the repository cannot be used"
    options_note = f"; without pgctl, `pgbackrest restore` needs {state.restore_options}" if state.restore_options else ""
    return f"{_describe_restorable(state, now)}; {_describe_restore_test(state, now)}{options_note}"


def _describe_restorable(state: RepositoryState, now: float) -> str:
    if not state.checked_at:
        return "what is restorable is unknown, as the repository has not been read yet"
    age = now - state.checked_at
    if age > _CHECK_HOLDS_FOR:
        return f"what is restorable is unknown, as the repository was last read {show_duration(age)} ago"
    checked = f" (checked {show_duration(age)} ago)" if age > _AGE_SHOWN_AFTER else ""
    if not state.restorable_from:
        return f"nothing is restorable{'' if state.hole else ' yet'}{checked}"
    subject = "backups and WAL" if state.failed_test else "restorable"  # after a failed test, nothing is promised
    earliest = _describe_earliest_target(state, now)
    return f"{subject} from {earliest} to {show_duration(now - state.restorable_to)} ago{checked}"


def _describe_earliest_target(state: RepositoryState, now: float) -> str:
    """Returns the beginning of the period, rounded up and if old with its year, so that `recover --to` accepts it."""
    next_minute = math.ceil(state.restorable_from / 60) * 60
    is_minute_restorable = next_minute <= state.restorable_to
    earliest = datetime.fromtimestamp(next_minute if is_minute_restorable else math.ceil(state.restorable_from), UTC)
    year = f" {earliest.year}" if now - state.restorable_from > 360 * 86400 else ""
    time_format = "%H:%M" if is_minute_restorable else "%H:%M:%S"
    return f"{earliest:%b} {earliest.day}{year} {earliest:{time_format}} UTC"


def _describe_restore_test(state: RepositoryState, now: float) -> str:
    test = state.last_test
    if test is None:
        return "no restore test yet"
    ago = f"{show_duration(now - test.ended)} ago"
    return f"the restore test failed {ago}" if test.error else f"restore tested {ago}, in {show_duration(test.duration)}"


def _describe_unmanaged_backups(reading: Reading) -> str:
    """Describes what is known of backups that pgctl does not take."""
    leader = reading.answer_by_name.get(reading.last_leader)
    ended = leader.report.last_backup if leader else None
    if ended is None and reading.known_cluster is not None and reading.known_cluster.settings.standby_cluster is not None:
        return "none known; a standby cluster takes none"
    programs = agent_advice.programs(reading.known_cluster, reading.last_leader, reading.answers)
    if ended is None and programs == (agent_advice.PATRONI,):
        return "none known; Patroni does not report them"
    if ended is None:
        return "none known; `pgctl backup enable` sets them up"
    return f"taken by another program; the last ended {show_duration(reading.now.timestamp() - ended)} ago"


EXTENSION = Extension(checks.CHECKS, _status_lines)
