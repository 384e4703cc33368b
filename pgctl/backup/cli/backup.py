"""`pgctl backup`: the backups that the cluster takes, and their restore tests."""

from collections.abc import Iterator, Sequence

import click

from pgctl.backup import repository
from pgctl.backup.cli import bootstrap, enable, runs
from pgctl.backup.rules import catalog
from pgctl.cli import options
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import members as member_operations
from pgctl.cli.operations.members import RequestOutcome
from pgctl.cli.output import formats, times
from pgctl.cli.output.formats import CommandOutput, Table
from pgctl.model import backup as backups
from pgctl.model.backup import FULL, INCREMENTAL, RESTORE_TEST, BackupState, Run
from pgctl.model.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.primitives.errors import ExitCode, PgctlError
from pgctl.primitives.units import Wall, show_bytes, show_seconds
from pgctl.rest import schema

_LISTED_WITHIN = 70.0
_no_wait = click.option("--no-wait", is_flag=True, help="Return once it is requested.")


@options.command("list")
@options.cluster
def list_(context: CommandContext, cluster: str | None) -> ExitCode:
    """Show what can be restored, the backups, and the last restore test.

    The leader reads the repository for it, and checks that the WAL is continuous. Exits with status 1 if there is a problem.
    """
    found = context.read_cluster(cluster)
    if not repository.in_use(found.settings):
        return context.print_output(_of_own_archive(context, found))
    state, listed, leader = found.backup, list[Run](), found.leader_member
    context.print_status("reading the repository")
    result = leader and member_operations.call(context, leader, "POST", schema.BACKUP_CHECK, None, _LISTED_WITHIN)
    if result and result.outcome is RequestOutcome.DONE:
        rows = json_values.rows(json_values.fields(json_values.load(result.body)).get("backups"))
        state, listed = backups.read(result.body), [json_values.record(Run, row) for row in rows]
    else:
        why = result.text if result else "there is no leader"
        context.warn(f"the repository was not read now ({why}); this is as of {_time(state.checked_at) or 'never'}")
    return context.print_output(render(state, listed))


def _of_own_archive(context: CommandContext, cluster: Cluster) -> CommandOutput:
    """The backups that the user's own tool has taken."""
    leader = cluster.leader_member
    result = leader and member_operations.call(context, leader, "POST", schema.BACKUPS, None, _LISTED_WITHIN)
    found = catalog.read_backups(result.body) if result else None
    if found is None:
        why = result.text.partition("  hint: ")[0] if result else "there is no leader to ask for an archive of your own"
        raise PgctlError(f"{cluster.scope} takes no backups", detail=why, hint="Run `pgctl backup enable REPOSITORY`.")
    listed = [Run("", ended=each.ended, label=each.label, size=each.size) for each in found.backups]
    table = _table(listed)
    value = {"repository": found.archive, "backups": list(map(_value, listed))}
    return CommandOutput((f"In {found.archive}, which pgctl neither fills nor tests:", table), table, value)


def render(state: BackupState, listed: Sequence[Run]) -> CommandOutput:
    table, problems = _table(listed), [each.text for each in state.problems]
    value = {
        "repository": state.repository,
        "checked_at": _time(state.checked_at),
        "restorable_from": _time(state.restorable_from),
        "restorable_to": _time(state.restorable_to),
        **{name: _value(getattr(state, name)) for name in ("last_backup", "running", "last_test", "testing")},
        "problems": problems,
        "gaps": list(state.gaps),
        "backups": list(map(_value, listed)),
    }
    lines = [f"{name + ':':<19}{text}" for name, text in _summary(state)]
    warnings = (*problems, *(f"before the last backup {each}" for each in state.gaps), *state.member_errors)
    code = ExitCode.FAILED if problems else ExitCode.DONE
    return CommandOutput((*lines, *((table,) if listed else ())), table, value, warnings, code)


def _summary(state: BackupState) -> Iterator[tuple[str, str]]:
    last, test = state.last_backup, state.last_test
    period = f"from {_time(state.restorable_from)} to {_time(state.restorable_to)}"
    yield "Repository", state.repository
    yield "Restorable", period if state.restorable_from else "nothing"
    yield "Last backup", f"{_time(last.ended)}, {last.kind}, took {show_seconds(last.duration)}" if last else "none"
    result = "failed" if test is None or test.error else f"passed, took {show_seconds(test.duration)}"
    yield "Last restore test", f"{_time(test.ended)} on {test.member}, {result}" if test else "none"
    for run in filter(None, (state.running, state.testing)):
        yield "Running", f"{runs.title(run)} on {run.member} since {_time(run.started)}, {run.progress or 'starting'}"


def _table(listed: Sequence[Run]) -> Table:
    rows = tuple(
        (
            run.label,
            run.kind,
            _time(run.ended) or "",
            show_seconds(run.duration) if run.started else "",
            show_bytes(run.size),
        )
        for run in listed
    )
    return Table(("Backup", "Kind", "Ended", "Took", "Size"), rows, frozenset({3, 4}))


def _time(seconds: float) -> str | None:
    return times.to_text(times.local_time(Wall(seconds))) if seconds else None


def _value(run: Run | None) -> dict[str, object] | None:
    if run is None:
        return None
    took = round(run.duration, 1) if run.started and run.ended else None
    value = {**run._asdict(), "started": _time(run.started), "ended": _time(run.ended), "seconds": took}
    return {name: each for name, each in value.items() if each not in (None, "") and name not in ("number", "failures")}


@options.command("now")
@options.cluster
@click.option("--full", is_flag=True, help="Copy everything.  [default: what has changed since the last backup]")
@_no_wait
def now(context: CommandContext, cluster: str | None, full: bool, no_wait: bool) -> ExitCode:
    """Take a backup now.

    It continues after Ctrl-C, and after a failover the next primary repeats it.
    """
    return _run(context, cluster, FULL if full else INCREMENTAL, wait=not no_wait)


@options.command("verify")
@options.cluster
@_no_wait
def verify(context: CommandContext, cluster: str | None, no_wait: bool) -> ExitCode:
    """Test a restore now.

    A standby's host restores the last backup into a scratch directory, replays the archived WAL, opens each database, and
    removes it all. The cluster is not touched, and no subscription or scheduled job runs in the restored server.
    """
    return _run(context, cluster, RESTORE_TEST, wait=not no_wait)


def _run(context: CommandContext, name: str | None, kind: str, *, wait: bool) -> ExitCode:
    cluster = context.read_cluster(name)
    before = runs.request(context, cluster, kind)
    if not wait:
        return context.print_output(formats.single_result("It is requested.", {"kind": kind, "result": "requested"}))
    run = runs.follow(context, cluster.scope, kind, before)
    return context.print_output(formats.single_result(runs.describe(run), {**(_value(run) or {}), "result": "done"}))


backup = click.Group(
    "backup",
    [enable.enable, list_, now, verify, enable.disable, bootstrap.bootstrap],
    help="""Take backups, list them, and test a restore.

    After `enable` the cluster archives its WAL, takes backups and tests restores by itself, with pgBackRest. To restore, use
    `pgctl recover`, or `pgctl setup --from-backup` on a new host.
    """,
)
