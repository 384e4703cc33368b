"""Has `pgctl backup` with its subcommands `list`, `now` and `verify`. The others have their own files.

A cluster has one or two repositories, and an `Ordinal` says which is meant. A `Run` is one backup or one restore test.
Times are seconds since 1970, and 0 means never.
"""

from collections.abc import Iterator, Mapping, Sequence

import click

from pgctl.backup import operations, repository
from pgctl.backup.cli import bootstrap, disable, enable, runs
from pgctl.backup.operations import RepositoryRequest
from pgctl.cli import options
from pgctl.cli.context import CommandContext
from pgctl.cli.output import formats, times
from pgctl.cli.output.formats import CommandOutput, Table
from pgctl.cli.procedures import member_operations
from pgctl.model.features.backups import FULL, INCREMENTAL, RESTORE_TEST, BackupState, Ordinal, RepositoryState, Run
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ExitCode, PgctlError
from pgctl.primitives.units import Wall, show_bytes, show_duration

_no_wait = click.option("--no-wait", is_flag=True, help="Return once it is requested.")


@options.command("list")
@options.cluster
def list_(context: CommandContext, cluster: str | None) -> ExitCode:
    """Show what can be restored, the backups, and the last restore test.

    The leader reads each repository, and checks that its WAL is continuous. Exits with status 1 if there is a problem, and
    with status 3 if the leader did not read a repository.
    """
    current_cluster = context.read_cluster(cluster)
    if repository.location_after_promotion(current_cluster.settings):
        raise runs.not_enabled_error(current_cluster)
    if not repository.location_in_use(current_cluster.settings):
        return context.print_output(_list_unmanaged_backups(context, current_cluster))
    states = []
    backups_by_ordinal = {}
    for ordinal in repository.configured_locations(current_cluster.settings.postgresql):
        state, backups = _read_repository(context, current_cluster, ordinal)
        states.append(state)
        backups_by_ordinal[ordinal] = backups
    return context.print_output(render(BackupState(*states), backups_by_ordinal))


def _read_repository(
    context: CommandContext, cluster: Cluster, ordinal: Ordinal
) -> tuple[RepositoryState, list[Run] | None]:
    """Asks the leader to read a repository, and returns its state and its backups.

    Without an answer it warns, and returns the state from the DCS, with None for the backups.
    """
    leader = cluster.leader_member
    context.print_status(ordinal.about("reading the repository"))
    result = (
        member_operations.call(context, leader, operations.READ_REPOSITORY, RepositoryRequest(ordinal)) if leader else None
    )
    reason = result.text if result else "there is no leader"
    if result and (listing := result.read(operations.READ_REPOSITORY)):
        return listing.state, list(listing.backups)
    state = cluster.backup.of(ordinal)
    checked_at = _show_time(state.checked_at) or "never"
    context.warn(ordinal.about(f"the repository was not read now ({reason}); this is as of {checked_at}"))
    return state, None


def _list_unmanaged_backups(context: CommandContext, cluster: Cluster) -> CommandOutput:
    """Lists the backups that the user's own tool has taken. Raises PgctlError if there is no such archive."""
    leader = cluster.leader_member
    result = member_operations.call(context, leader, operations.LIST_BACKUPS, None) if leader else None
    backup_list = result.read(operations.LIST_BACKUPS) if result else None
    if backup_list is None:
        reason = str(result.failure) if result else "there is no leader to ask for an archive of your own"
        hint = "Run `pgctl backup enable REPOSITORY`, unless another program takes them."
        raise PgctlError(f"pgctl takes no backups of {cluster.scope}, and could list no others", detail=reason, hint=hint)
    backups = [Run(kind="", ended=backup.ended, label=backup.label, size=backup.size) for backup in backup_list.backups]
    table = _backup_table(backups)
    value = {"repository": backup_list.archive, "backups": list(map(_run_json, backups))}
    return CommandOutput((f"In {backup_list.archive}, which pgctl neither fills nor tests:", table), table, value)


def render(state: BackupState, backups: Mapping[Ordinal, Sequence[Run] | None]) -> CommandOutput:
    """Returns the output of `pgctl backup list`. `backups` has None for a repository that could not be read now.

    In JSON the first repository is at the top level, with the problems of both, and the other one is under `second`.
    """
    problems = [problem.text for problem in state.problems]
    value = _repository_json(state.first, backups[Ordinal.FIRST]) | {"problems": problems}
    if Ordinal.SECOND in backups:
        value["second"] = _repository_json(state.second, backups[Ordinal.SECOND])
    blocks: list[str | Table] = []
    warnings = list(problems)
    for ordinal, repository_backups in backups.items():
        repository_state = state.of(ordinal)
        if blocks:
            blocks.append("")
        for label, text in _summary_lines(repository_state, ordinal, was_read=repository_backups is not None):
            blocks.append(f"{label + ':':<19}{text}")
        if repository_backups:
            blocks.append(_backup_table(repository_backups))
        warnings += [ordinal.about(f"before the last backup {gap}") for gap in repository_state.gaps]
        warnings += [ordinal.about(line) for line in repository_state.member_error_lines]
    has_unread_repository = None in backups.values()
    code_without_problems = ExitCode.UNKNOWN if has_unread_repository else ExitCode.DONE
    code = ExitCode.FAILED if problems else code_without_problems
    first_table = _backup_table(backups[Ordinal.FIRST] or ())
    return CommandOutput(tuple(blocks), first_table, value, tuple(warnings), code)


def _repository_json(state: RepositoryState, backups: Sequence[Run] | None) -> dict[str, object]:
    # A repository that was not read now has no confirmed period. `_show_time` turns 0 into None.
    earliest, latest = (0, 0) if backups is None else state.restorable
    return {
        "repository": state.repository,
        "checked_at": _show_time(state.checked_at),
        "restorable_from": _show_time(earliest),
        "restorable_to": _show_time(latest),
        "restore_options": state.restore_options.split(),
        **{name: _run_json(getattr(state, name)) for name in ("last_backup", "running", "last_test", "testing")},
        "problems": [problem.text for problem in state.problems],
        "gaps": list(state.gaps),
        "backups": list(map(_run_json, backups or ())),
    }


def _describe_restorable(state: RepositoryState, *, was_read: bool) -> str:
    """Returns the period that can be restored. Unless the repository `was_read` now, `state` is from the last check."""
    if state.repository_error or not state.checked_at:
        return "unknown"
    period = "nothing"
    if state.restorable_from:
        period = f"from {_show_time(state.restorable_from)} to {_show_time(state.restorable_to)}"
    if not was_read:
        return f"unknown; at the last check: {period}"
    if state.restorable_from and state.failed_test:
        return f"in doubt; there are backups and WAL {period}"
    return period


def _summary_lines(state: RepositoryState, ordinal: Ordinal, *, was_read: bool) -> Iterator[tuple[str, str]]:
    """Yields the label and the text of each line above a repository's table of backups."""
    last_backup = state.last_backup
    test = state.last_test
    yield "Repository" if ordinal is Ordinal.FIRST else "Second repository", state.repository
    yield "Restorable", _describe_restorable(state, was_read=was_read)
    if state.restore_options:
        yield "Without pgctl", f"`pgbackrest restore` needs {state.restore_options}"
    without_backup = "none" if was_read and not state.repository_error else "none known"
    if last_backup:
        took = show_duration(last_backup.duration)
        yield "Last backup", f"{_show_time(last_backup.ended)}, {last_backup.kind}, took {took}"
    else:
        yield "Last backup", without_backup
    if test:
        result = "failed" if test.error else f"passed, took {show_duration(test.duration)}"
        yield "Last restore test", f"{_show_time(test.ended)} on {test.member}, {result}"
    else:
        yield "Last restore test", "none"
    for run in filter(None, (state.running, state.testing)):
        yield "Running", f"{runs.title(run)} on {run.member} since {_show_time(run.started)}, {run.progress or 'starting'}"


def _backup_table(backups: Sequence[Run]) -> Table:
    rows = tuple(
        (
            run.label,
            run.kind,
            _show_time(run.ended) or "",
            show_duration(run.duration, compact=True) if run.started else "",
            show_bytes(run.size),
        )
        for run in backups
    )
    return Table(("Backup", "Kind", "Ended", "Took", "Size"), rows, right=frozenset({3, 4}))  # right-aligns Took and Size


def _show_time(seconds: float) -> str | None:
    return times.to_text(times.local_time(Wall(seconds))) if seconds else None


def _run_json(run: Run | None) -> dict[str, object] | None:
    if run is None:
        return None
    seconds = round(run.duration, 1) if run.started and run.ended else None
    value = {**run._asdict(), "started": _show_time(run.started), "ended": _show_time(run.ended), "seconds": seconds}
    internal = ("number", "failures", "progressed")
    return {
        name: field_value for name, field_value in value.items() if field_value not in (None, "") and name not in internal
    }


@options.command("now")
@options.cluster
@click.option("--full", is_flag=True, help="Copy everything.  [default: what has changed since the last backup]")
@runs.second_option("Take it in the second repository.")
@_no_wait
def now(context: CommandContext, cluster: str | None, full: bool, ordinal: Ordinal, no_wait: bool) -> CommandOutput:
    """Take a backup now.

    It continues after Ctrl-C, and after a failover the next primary repeats it. The command ends when the backup is
    complete in the repository.
    """
    return _request_and_follow(context, cluster, ordinal, FULL if full else INCREMENTAL, wait=not no_wait)


@options.command("verify")
@options.cluster
@runs.second_option("Restore from the second repository.")
@_no_wait
def verify(context: CommandContext, cluster: str | None, ordinal: Ordinal, no_wait: bool) -> CommandOutput:
    """Test a restore now.

    A standby's host restores the last backup into a scratch directory, replays the archived WAL, opens each database, and
    removes it all. The cluster is not touched, and no subscription or scheduled job runs in the restored server.
    The command ends when the test has passed.
    """
    return _request_and_follow(context, cluster, ordinal, RESTORE_TEST, wait=not no_wait)


def _request_and_follow(
    context: CommandContext, name: str | None, ordinal: Ordinal, kind: str, *, wait: bool
) -> CommandOutput:
    cluster = context.read_cluster(name)
    run = runs.request(context, cluster, ordinal, kind, wait=wait)
    if run is None:
        line = "It is requested. That is only the beginning: `pgctl backup list` shows the progress and the result."
        return formats.single_result(line, {"kind": kind, "result": "requested"})
    return formats.single_result(runs.describe(run), {**(_run_json(run) or {}), "result": "done"})


backup = click.Group(
    "backup",
    [enable.enable, list_, now, verify, disable.disable, bootstrap.bootstrap],
    help="""Take backups, list them, and test a restore.

    After `enable` the cluster archives its WAL, takes backups and tests restores by itself, with pgBackRest. To restore, use
    `pgctl recover`, or `pgctl setup --from-backup` on a new host.
    """,
)
