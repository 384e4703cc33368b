"""Decides a command's last words and its exit code, however it has ended. Pure.

They follow from what the command has returned or raised, the record of its requests, its announcement, and a last reading:

- 0 needs that no request is open, and that the announcement's promise was kept.
- 1, 2 and 4 say that the command has not done all of its work. Whatever may still happen is named.
- 3 says that a request is open and nothing else has failed, or that the command was stopped before it saw its result.
"""

import shlex
from collections.abc import Sequence
from typing import NamedTuple

from pgctl.cli.changes import record
from pgctl.cli.changes.record import OPEN, Entry, Outcome
from pgctl.model.overview.announcement import Announcement, unannounced_failover
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ExitCode, Interrupted, OutcomeUnknown, PgctlError, StoreUnreachable, TimeIsUp

_CUT_SHORT = (Interrupted, TimeIsUp, StoreUnreachable)
"""These errors say why the command has stopped, and nothing about its changes."""


class Ending(NamedTuple):
    """How a command ends."""

    code: ExitCode
    error: PgctlError | None = None
    """The error to print. It takes the place of a result that the command has returned."""
    lines: Sequence[str] = ()
    """What was done, what may still happen, what was left, and what to do next."""


def decide(
    result: ExitCode | PgctlError, entries: Sequence[Entry], announcement: Announcement | None, latest: Cluster | None
) -> Ending:
    """Returns the ending of a command that has returned or raised `result`. `latest` is None if it could not be read."""
    announcement = announcement or Announcement("")
    if result is ExitCode.DONE:
        objection = _objection_to_success(entries, announcement, latest)
        if objection is None:
            return Ending(ExitCode.DONE)
        result = objection
    error = result if isinstance(result, PgctlError) else None
    own_code = result.exit_code if isinstance(result, PgctlError) else result
    has_changed_something = bool(record.titles(entries, Outcome.DONE, Outcome.UNFINISHED, *OPEN))
    if not has_changed_something:
        return _ending_without_change(own_code, error, entries)
    not_begun = _not_begun(entries, announcement)
    left_behind = _left_behind(announcement.cluster, latest)
    # An error's own hint knows the cause, and a command that has returned its results has taken all its steps.
    needs_advice = isinstance(error, _CUT_SHORT) or (not error.hint if error is not None else bool(left_behind))
    lines = (
        *_list_changes(entries, not_begun, has_printed_results=error is None),
        *left_behind,
        *_advice(entries, announcement.if_unfinished if needs_advice else "", error),
    )
    return Ending(_exit_code(own_code, error, entries, not_begun), error, lines)


def _objection_to_success(entries: Sequence[Entry], announcement: Announcement, latest: Cluster | None) -> PgctlError | None:
    """Returns why a command may not end with 0, although it has seen no failure."""
    if record.titles(entries, *OPEN):
        return OutcomeUnknown("the outcome is not known")
    failover = unannounced_failover(announcement, latest) if latest is not None else None
    if failover is None:
        return None
    return PgctlError(
        f"the {announcement.action} did not go as announced",
        detail=f"there was a failover to {failover.target or failover.member}, which may have lost commits",
        hint="`pgctl history` shows its cause and its loss.",
    )


def _ending_without_change(code: ExitCode, error: PgctlError | None, entries: Sequence[Entry]) -> Ending:
    """Returns the ending if no request has succeeded. One that has failed may have left traces, such as a stopped server."""
    if not isinstance(error, (Interrupted, TimeIsUp)):
        return Ending(code, error)
    if failed := record.titles(entries, Outcome.REFUSED):
        return Ending(code, error, (f"refused or failed: {', '.join(failed)}",))
    return Ending(code, type(error)(f"{error.message}, and nothing was changed", detail=error.detail, hint=error.hint))


def _exit_code(own_code: ExitCode, error: PgctlError | None, entries: Sequence[Entry], not_begun: Sequence[str]) -> ExitCode:
    """Returns the exit code of a command that has changed something, or may have, and has not succeeded."""
    if record.titles(entries, *OPEN):
        # A command that returns its results has weighed them. A failure on one member then outweighs an unknown outcome.
        has_failed_elsewhere = error is None and any(entry.has_failed_somewhere for entry in entries)
        return own_code if has_failed_elsewhere else ExitCode.UNKNOWN
    has_work_left = bool(not_begun or record.titles(entries, Outcome.UNFINISHED))
    has_only_missed_the_result = isinstance(error, _CUT_SHORT) and not has_work_left
    return ExitCode.UNKNOWN if has_only_missed_the_result else own_code


def _not_begun(entries: Sequence[Entry], announcement: Announcement) -> list[str]:
    begun = {entry.change.title for entry in entries if entry.recipients_by_outcome() or entry.seen_outcome is Outcome.DONE}
    return [title for title in announcement.changes if title not in begun]


def _list_changes(entries: Sequence[Entry], not_begun: Sequence[str], *, has_printed_results: bool) -> list[str]:
    """Returns a line for each outcome, with its changes. A command's own results already say what has ended."""
    open_changes = {
        "begun, and not finished": record.titles(entries, Outcome.UNFINISHED),
        "requested, and carried out all the same": record.titles(entries, Outcome.UNDER_WAY),
        "requested, and may still happen": record.titles(entries, Outcome.UNKNOWN),
    }
    all_changes = {"done": record.titles(entries, Outcome.DONE), **open_changes, "not begun": list(not_begun)}
    titles_by_label = open_changes if has_printed_results else all_changes
    return [f"{label}: {', '.join(titles)}" for label, titles in titles_by_label.items() if titles]


def _left_behind(before: Cluster | None, latest: Cluster | None) -> list[str]:
    """Returns a line for each state that has begun during the command, and lasts until somebody ends it."""
    if before is None or latest is None:
        return []
    lines = []
    if latest.settings.pause and not before.settings.pause:
        lines.append(f"left: {latest.scope} is in maintenance mode, and has no automatic failover")
    for name in sorted(latest.drains.keys() - before.drains.keys()):
        lines.append(f"left: {name} is marked as drained, until `{shlex.join(('pgctl', 'undrain', latest.scope, name))}`")
    return lines


def _advice(entries: Sequence[Entry], if_unfinished: str, error: PgctlError | None) -> list[str]:
    of_open_changes = [entry.change.advice for entry in entries if OPEN & entry.recipients_by_outcome().keys()]
    printed = error.hint if error is not None else ""
    return [f"hint: {advice}" for advice in dict.fromkeys((*of_open_changes, if_unfinished)) if advice not in ("", printed)]
