"""Requests a backup or a restore test (a *run*), and follows it in the DCS, because it may move to another member.

A cluster has one or two repositories, and an `Ordinal` says which is meant. The runs of a repository are numbered, so a
command recognizes the run that it requested by a number above the count at the time of the request.
"""

import re
from collections.abc import Callable
from functools import partial
from typing import Any, TypeVar

import click

from pgctl.backup import checks, operations, repository
from pgctl.backup.operations import RunRequest
from pgctl.cli.changes.record import Change, Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.procedures import member_operations
from pgctl.cli.procedures.procedure import Detail, Observation, TimeUp, Wait
from pgctl.cli.procedures.runner import Runner
from pgctl.model.features.backups import RESTORE_TEST, Ordinal, Run
from pgctl.model.overview import acting_leader
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ChangeFailed, OutcomeUnknown, PgctlError, RequestRefused
from pgctl.primitives.units import show_bytes, show_duration

F = TypeVar("F", bound=Callable[..., Any])

ADVICE = "It cannot be withdrawn, and does not change the cluster's data. `pgctl backup list` shows how it stands."
_BEGINS_WITHIN = 60.0
_BAR_WIDTH = 30


def second_option(help_text: str) -> Callable[[F], F]:
    """Returns the option --second, whose value goes to the parameter `ordinal`."""
    return click.option(
        "--second",
        "ordinal",
        is_flag=True,
        help=help_text,
        callback=lambda _context, _option, is_second: Ordinal.SECOND if is_second else Ordinal.FIRST,
    )


def not_enabled_error(cluster: Cluster) -> RequestRefused:
    """Returns the error for a cluster that has no repository in use."""
    pair = cluster.settings.pair
    if pair is not None and repository.location_after_promotion(cluster.settings):
        return RequestRefused(f"the backups of {cluster.scope} are taken by {pair.partner}", hint="Run this command there.")
    where = " on the cluster that it follows" if cluster.settings.standby_cluster is not None else ""
    return RequestRefused(f"{cluster.scope} takes no backups", hint=f"Run `pgctl backup enable REPOSITORY`{where}.")


def request(context: CommandContext, cluster: Cluster, ordinal: Ordinal, kind: str, *, wait: bool) -> Run | None:
    """Requests a run. With `wait`, returns it once it has ended. Raises PgctlError, OutcomeUnknown."""
    acting_leader.require_dcs(cluster)
    with context.outbox.carrying_out(Change(f"the {_run_name(kind)}", Outcome.UNDER_WAY, ADVICE)):
        earlier_runs = _send_request(context, cluster, ordinal, kind)
        return follow(context, cluster, ordinal, kind, earlier_runs) if wait else None


def _send_request(context: CommandContext, cluster: Cluster, ordinal: Ordinal, kind: str) -> int:
    """Requests a run, and returns the number of runs before it. Raises PgctlError, OutcomeUnknown."""
    if not repository.location_in_use(cluster.settings):
        raise not_enabled_error(cluster)
    if not repository.location_in_use(cluster.settings, ordinal):
        hint = "Run `pgctl backup enable --second REPOSITORY`."
        raise RequestRefused(f"{cluster.scope} has no second repository", hint=hint)
    result = member_operations.send_to_any(context, cluster, operations.REQUEST_RUN, RunRequest(kind, ordinal))
    if result is None:
        raise PgctlError(member_operations.NO_AGENT, hint="`pgctl list` shows the members.")
    if result.outcome is Outcome.UNKNOWN:  # only the answer tells this run from one that the schedule has begun
        raise OutcomeUnknown(f"{result.member} has not confirmed the request", detail=result.text)
    if (answer := result.read(operations.REQUEST_RUN)) is None:
        raise RequestRefused(f"{result.member} refused", detail=result.text)
    return answer.runs


def follow(context: CommandContext, cluster: Cluster, ordinal: Ordinal, kind: str, earlier_runs: int) -> Run:
    """Waits for the end of a run whose number is above `earlier_runs`, and returns the run.

    Raises PgctlError if the run fails, and OutcomeUnknown if its end is not seen.
    """
    runner = Runner(context, cluster)
    run = runner.wait(partial(_await_run, ordinal, kind, earlier_runs), Detail.KEYS)
    latest = runner.seen.keys
    if isinstance(run, TimeUp):
        problems = "; ".join(problem.text for problem in latest.backup.of(ordinal).problems)
        raise OutcomeUnknown(f"stopped waiting for the {_run_name(kind)}", detail=problems or run.reason)
    return _require_success(latest, ordinal, kind, run)


def _await_run(ordinal: Ordinal, kind: str, earlier_runs: int, seen: Observation) -> Wait | TimeUp | Run:
    cluster = seen.keys
    patience = _BEGINS_WITHIN + cluster.settings.ttl  # the ttl gives a failover time to complete
    if seen.store_error is not None:
        return seen.wait("run", f"the DCS does not answer ({seen.store_error})", patience)
    state = cluster.backup.of(ordinal)
    last_run = state.last_test if kind == RESTORE_TEST else state.last_attempt
    if last_run is not None and last_run.number > earlier_runs:
        return last_run
    # The requested run waits for any other.
    active_run = (state.testing if kind == RESTORE_TEST else state.running) or _any_active_run(cluster)
    if active_run is None or cluster.member(active_run.member) is None:
        return seen.wait("run", f"the {_run_name(kind)} has not begun", patience)
    reason = f"the {title(active_run)} runs: {_describe_progress(active_run)}"
    return seen.wait("run", reason, patience, is_at_work=True, notes={active_run.member: title(active_run)})


def _require_success(cluster: Cluster, ordinal: Ordinal, kind: str, run: Run) -> Run:
    """Returns a run that has ended, with the label and size of its backup. Raises PgctlError if the run has failed."""
    if run.error:
        hint = _failure_hint(cluster, ordinal, kind)
        raise ChangeFailed(f"the {_run_name(kind)} failed on {run.member}", detail=run.error, hint=hint)
    backup = cluster.backup.of(ordinal).last_backup
    if run.label or backup is None:
        return run
    # A backup's run has no label or size. The leader has read those in the repository afterwards.
    return run._replace(kind=backup.kind, label=backup.label, size=backup.size)


def _any_active_run(cluster: Cluster) -> Run | None:
    """Returns a backup or a restore test that is under way in either repository."""
    for state in cluster.backup:
        if run := state.running or state.testing:
            return run
    return None


def _run_name(kind: str) -> str:
    return kind if kind == RESTORE_TEST else "backup"


def _failure_hint(cluster: Cluster, ordinal: Ordinal, kind: str) -> str:
    if cluster.backup.of(ordinal).repository_error:
        return f"No backup is taken while the repository cannot be used: {checks.repository_remedy(cluster, ordinal)}."
    next_step = "tests its next backup" if kind == RESTORE_TEST else "tries again by itself"
    return f"The cluster {next_step}; `pgctl backup list` shows what can be restored."


def title(run: Run) -> str:
    return run.kind if run.kind == RESTORE_TEST else f"{run.kind} backup"


def _describe_progress(run: Run) -> str:
    percent = re.search(r"(\d+)%$", run.progress)
    bar = ""
    if percent:
        filled = "#" * (int(percent[1]) * _BAR_WIDTH // 100)
        bar = f"[{filled.ljust(_BAR_WIDTH)}] "
    return bar + (run.progress or "starting")


def describe(run: Run) -> str:
    """Returns the line that reports a run which has succeeded."""
    size = show_bytes(run.size)
    took = show_duration(run.duration)
    if run.kind == RESTORE_TEST:
        return f"The backup {run.label} ({size}) was restored, recovered and checked on {run.member} in {took}."
    return f"The {title(run)} {run.label} of {size} took {took}."
