"""Decides a command's last words and its exit code, however it has ended. Pure.

They follow from its record, the error that has stopped it, if any, and a last reading. No command chooses them:

- 0 needs that no request is open, and that the announcement's promise was kept.
- 1, 2 and 4 say that the command has not done all of its work. Whatever may still happen is named.
- 3 says that a request is open and nothing else has failed, or that the command was stopped before it saw its result.
"""

import shlex
from collections.abc import Sequence
from typing import NamedTuple

from pgctl.cli.changes.record import FAILURES, OPEN, SUCCESSFUL, WITH_EFFECT, Outcome, Record, Result
from pgctl.cli.output.prompt import Declined
from pgctl.model.overview.announcement import Announcement, unannounced_failover
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import (
    ExitCode,
    Interrupted,
    OutcomeUnknown,
    PgctlError,
    RequestRefused,
    StoreUnreachable,
    TimeIsUp,
    UsageError,
)

_CUT_SHORT = (Interrupted, TimeIsUp, StoreUnreachable)
"""These errors say why the command has stopped, and nothing about its changes."""
_LABELS = {
    Outcome.DONE: "done",
    Outcome.STARTED: "begun, and not waited for",
    Outcome.SCHEDULED: "scheduled",
    Outcome.REFUSED: "refused",
    Outcome.FAILED: "failed",
    Outcome.UNREACHABLE: "not delivered",
    Outcome.UNFINISHED: "begun, and not finished",
    Outcome.UNDER_WAY: "requested, and may still be under way",
    Outcome.UNKNOWN: "requested, and may still happen",
    Outcome.SKIPPED: "not begun",
}


class Ending(NamedTuple):
    """How a command ends. The `error` takes the place of a result that the command has returned."""

    code: ExitCode
    error: PgctlError | None = None
    results: Sequence[Result] = ()
    left_behind: Sequence[str] = ()
    advice: Sequence[str] = ()

    def lines(self, *, is_quiet: bool = False) -> list[str]:
        """Returns the last words. One that has run to its end has named its failures, and unless quiet what is done."""
        unsaid = WITH_EFFECT if is_quiet else WITH_EFFECT - {Outcome.DONE}
        lines = []
        for outcome, label in _LABELS.items():
            phrases = [_phrase(result) for result in self.results if result.outcome is outcome]
            if phrases and (self.error is not None or outcome in unsaid):
                lines.append(f"{label}: {', '.join(phrases)}")
        return [*lines, *(f"left: {state}" for state in self.left_behind), *(f"hint: {advice}" for advice in self.advice)]

    def document(self, error: PgctlError) -> dict[str, object]:
        """Returns the error and the last words, for JSON or YAML output."""
        has_effect = any(result.outcome in WITH_EFFECT for result in self.results)
        is_refusal = isinstance(error, (RequestRefused, UsageError, Declined)) and not has_effect
        failure = Outcome.REFUSED if is_refusal else Outcome.FAILED
        changes = [{"change": title, "result": str(outcome), "detail": reason} for title, outcome, reason in self.results]
        return {
            "result": str(Outcome.UNKNOWN if self.code is ExitCode.UNKNOWN else failure),
            "error": error.message,
            "detail": error.detail,
            "hint": " ".join((error.hint, *self.advice)).strip(),
            **({"changes": changes, "left": list(self.left_behind)} if changes else {}),
        }


def _phrase(result: Result) -> str:
    return f"{result.title} ({result.reason})" if result.reason and result.outcome not in OPEN else result.title


def decide(record: Record, error: PgctlError | None, latest: Cluster | None) -> Ending:
    """Returns the ending of a command. `latest` is None if the cluster could not be read."""
    announcement = record.announcement or Announcement("")
    results = record.results()
    outcomes = {result.outcome for result in results}
    if error is None and record.conclusions <= SUCCESSFUL:
        error = OutcomeUnknown("the outcome is not known") if outcomes & OPEN else _broken_promise(announcement, latest)
        if error is None:
            return Ending(ExitCode.DONE)
    request_outcomes = {request.outcome for entry in record.entries for request in entry.requests}
    if isinstance(error, OutcomeUnknown) and request_outcomes == {Outcome.SKIPPED}:
        # The command waited for the answer to a request that had not left yet. The closed outbox lets none leave now.
        error = TimeIsUp("the time ran out before the request was sent")
    code = _exit_code(error, outcomes, record.conclusions)
    if not outcomes & WITH_EFFECT:
        if not isinstance(error, (Interrupted, TimeIsUp)):
            return Ending(code, error)
        if outcomes & FAILURES:  # a request that has failed may have left traces, such as a stopped server
            return Ending(code, error, results)
        return Ending(code, type(error)(f"{error.message}, and nothing was changed", detail=error.detail, hint=error.hint))
    left_behind = _left_behind(announcement.cluster, latest)
    # An error's own hint knows the cause, and a command without an error has taken all its steps.
    needs_advice = isinstance(error, _CUT_SHORT) or (not error.hint if error is not None else bool(left_behind))
    advice = _advice(record, announcement.if_unfinished if needs_advice else "", error)
    return Ending(code, error, results, left_behind, advice)


def _broken_promise(announcement: Announcement, latest: Cluster | None) -> PgctlError | None:
    failover = unannounced_failover(announcement, latest) if latest is not None else None
    if failover is None:
        return None
    return PgctlError(
        f"the {announcement.action} did not go as announced",
        detail=f"there was a failover to {failover.target or failover.member}, which may have lost commits",
        hint="`pgctl history` shows its cause and its loss.",
    )


def _exit_code(error: PgctlError | None, outcomes: set[Outcome], conclusions: set[Outcome]) -> ExitCode:
    """Returns the exit code of a command that has not succeeded. `outcomes` are those of its changes."""
    if error is None:
        # A failure on one member outweighs an unknown outcome. What was skipped after an open request does not.
        has_failed = conclusions & FAILURES or (Outcome.SKIPPED in conclusions and not outcomes & OPEN)
        return ExitCode.FAILED if has_failed else ExitCode.UNKNOWN
    has_work_left = outcomes & {Outcome.SKIPPED, Outcome.UNFINISHED}
    has_only_missed_the_result = isinstance(error, _CUT_SHORT) and outcomes & WITH_EFFECT and not has_work_left
    return ExitCode.UNKNOWN if outcomes & OPEN or has_only_missed_the_result else error.exit_code


def _left_behind(before: Cluster | None, latest: Cluster | None) -> list[str]:
    """Returns a clause for each state that has begun during the command, and lasts until somebody ends it."""
    if before is None or latest is None:
        return []
    lines = []
    if latest.settings.pause and not before.settings.pause:
        lines.append(f"{latest.scope} is in maintenance mode, and has no automatic failover")
    for name in sorted(latest.drains.keys() - before.drains.keys()):
        lines.append(f"{name} is marked as drained, until `{shlex.join(('pgctl', 'undrain', latest.scope, name))}`")
    return lines


def _advice(record: Record, if_unfinished: str, error: PgctlError | None) -> list[str]:
    of_open_changes = [
        entry.change.advice for entry in record.entries if any(each.outcome in OPEN for each in entry.results())
    ]
    printed = error.hint if error is not None else ""
    return [advice for advice in dict.fromkeys((*of_open_changes, if_unfinished)) if advice not in ("", printed)]
