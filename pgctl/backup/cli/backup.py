"""`pgctl backup`: the backups that the cluster takes, and their restore tests."""

from collections.abc import Iterator, Mapping, Sequence

import click

from pgctl.backup import operations, repository
from pgctl.backup.cli import bootstrap, enable, runs
from pgctl.backup.operations import RepositoryRequest
from pgctl.cli import options
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import member_operations
from pgctl.cli.output import formats, times
from pgctl.cli.output.formats import CommandOutput, Table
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
    found = context.read_cluster(cluster)
    if repository.location_after_promotion(found.settings):
        raise runs.not_enabled_error(found)
    if not repository.location_in_use(found.settings):
        return context.print_output(_of_own_archive(context, found))
    readings = {
        ordinal: _read(context, found, ordinal) for ordinal in repository.configured_locations(found.settings.postgresql)
    }
    state = BackupState(*(state for state, _ in readings.values()))
    return context.print_output(render(state, {ordinal: listed for ordinal, (_, listed) in readings.items()}))


def _read(context: CommandContext, cluster: Cluster, ordinal: Ordinal) -> tuple[RepositoryState, list[Run] | None]:
    """Has the leader read a repository, and returns its state and its backups; without an answer, the DCS's and None."""
    leader = cluster.leader_member
    context.print_status(ordinal.about("reading the repository"))
    result = leader and member_operations.call(context, leader, operations.READ_REPOSITORY, RepositoryRequest(ordinal))
    why = result.text if result else "there is no leader"
    if result and (contents := result.read(operations.READ_REPOSITORY)):
        if contents.which == ordinal:
            return contents.state, list(contents.backups)
        why = "the leader's agent is too old for it"
    state = cluster.backup.of(ordinal)
    since = _time(state.checked_at) or "never"
    context.warn(ordinal.about(f"the repository was not read now ({why}); this is as of {since}"))
    return state, None


def _of_own_archive(context: CommandContext, cluster: Cluster) -> CommandOutput:
    """The backups that the user's own tool has taken."""
    leader = cluster.leader_member
    result = leader and member_operations.call(context, leader, operations.LIST_BACKUPS, None)
    found = result.read(operations.LIST_BACKUPS) if result else None
    if found is None:
        why = str(result.failure) if result else "there is no leader to ask for an archive of your own"
        hint = "Run `pgctl backup enable REPOSITORY`, unless another program takes them."
        raise PgctlError(f"pgctl takes no backups of {cluster.scope}, and could list no others", detail=why, hint=hint)
    listed = [Run("", ended=each.ended, label=each.label, size=each.size) for each in found.backups]
    table = _table(listed)
    value = {"repository": found.archive, "backups": list(map(_value, listed))}
    return CommandOutput((f"In {found.archive}, which pgctl neither fills nor tests:", table), table, value)


def render(state: BackupState, listed: Mapping[Ordinal, Sequence[Run] | None]) -> CommandOutput:
    """The value has the first repository at its top, with the problems of both, and the other one in `second`.

    `listed` has None for a repository that was not read now.
    """
    problems = [each.text for each in state.problems]
    value = _document(state.first, listed[Ordinal.FIRST]) | {"problems": problems}
    if Ordinal.SECOND in listed:
        value["second"] = _document(state.second, listed[Ordinal.SECOND])
    shown: list[str | Table] = []
    warnings = list(problems)
    for ordinal, backups_in in listed.items():
        one = state.of(ordinal)
        shown += [""] if shown else []
        shown += [f"{name + ':':<19}{text}" for name, text in _summary(one, ordinal, was_read=backups_in is not None)]
        shown += [_table(backups_in)] if backups_in else []
        warnings += map(ordinal.about, (*(f"before the last backup {each}" for each in one.gaps), *one.member_error_lines))
    without_problems = ExitCode.UNKNOWN if None in listed.values() else ExitCode.DONE
    code = ExitCode.FAILED if problems else without_problems
    return CommandOutput(tuple(shown), _table(listed[Ordinal.FIRST] or ()), value, tuple(warnings), code)


def _document(state: RepositoryState, listed: Sequence[Run] | None) -> dict[str, object]:
    earliest, latest = (0, 0) if listed is None else state.restorable
    return {
        "repository": state.repository,
        "checked_at": _time(state.checked_at),
        "restorable_from": _time(earliest),
        "restorable_to": _time(latest),
        "restore_options": state.restore_options.split(),
        **{name: _value(getattr(state, name)) for name in ("last_backup", "running", "last_test", "testing")},
        "problems": [each.text for each in state.problems],
        "gaps": list(state.gaps),
        "backups": list(map(_value, listed or ())),
    }


def _restorable(state: RepositoryState, *, was_read: bool) -> str:
    if state.repository_error or not state.checked_at:
        return "unknown"
    period = f"from {_time(state.restorable_from)} to {_time(state.restorable_to)}" if state.restorable_from else "nothing"
    if not was_read:
        return f"unknown; at the last check: {period}"
    return f"in doubt; there are backups and WAL {period}" if state.restorable_from and state.failed_test else period


def _summary(state: RepositoryState, ordinal: Ordinal, *, was_read: bool) -> Iterator[tuple[str, str]]:
    last = state.last_backup
    test = state.last_test
    yield "Repository" if ordinal is Ordinal.FIRST else "Second repository", state.repository
    yield "Restorable", _restorable(state, was_read=was_read)
    if state.restore_options:
        yield "Without pgctl", f"`pgbackrest restore` needs {state.restore_options}"
    missing = "none" if was_read and not state.repository_error else "none known"
    yield "Last backup", f"{_time(last.ended)}, {last.kind}, took {show_duration(last.duration)}" if last else missing
    result = "failed" if test is None or test.error else f"passed, took {show_duration(test.duration)}"
    yield "Last restore test", f"{_time(test.ended)} on {test.member}, {result}" if test else "none"
    for run in filter(None, (state.running, state.testing)):
        yield "Running", f"{runs.title(run)} on {run.member} since {_time(run.started)}, {run.progress or 'starting'}"


def _table(listed: Sequence[Run]) -> Table:
    rows = tuple(
        (
            run.label,
            run.kind,
            _time(run.ended) or "",
            show_duration(run.duration, compact=True) if run.started else "",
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
    internal = ("number", "failures", "progressed")
    return {name: each for name, each in value.items() if each not in (None, "") and name not in internal}


@options.command("now")
@options.cluster
@click.option("--full", is_flag=True, help="Copy everything.  [default: what has changed since the last backup]")
@runs.second_option("Take it in the second repository.")
@_no_wait
def now(context: CommandContext, cluster: str | None, full: bool, ordinal: Ordinal, no_wait: bool) -> ExitCode:
    """Take a backup now.

    It continues after Ctrl-C, and after a failover the next primary repeats it. The command ends when the backup is
    complete in the repository.
    """
    return _run(context, cluster, ordinal, FULL if full else INCREMENTAL, wait=not no_wait)


@options.command("verify")
@options.cluster
@runs.second_option("Restore from the second repository.")
@_no_wait
def verify(context: CommandContext, cluster: str | None, ordinal: Ordinal, no_wait: bool) -> ExitCode:
    """Test a restore now.

    A standby's host restores the last backup into a scratch directory, replays the archived WAL, opens each database, and
    removes it all. The cluster is not touched, and no subscription or scheduled job runs in the restored server.
    The command ends when the test has passed.
    """
    return _run(context, cluster, ordinal, RESTORE_TEST, wait=not no_wait)


def _run(context: CommandContext, name: str | None, ordinal: Ordinal, kind: str, *, wait: bool) -> ExitCode:
    cluster = context.read_cluster(name)
    before = runs.request(context, cluster, ordinal, kind)
    if not wait:
        line = "It is requested. That is only the beginning: `pgctl backup list` shows the progress and the result."
        return context.print_output(formats.single_result(line, {"kind": kind, "result": "requested"}))
    run = runs.follow(context, cluster.scope, ordinal, kind, before)
    return context.print_output(formats.single_result(runs.describe(run), {**(_value(run) or {}), "result": "done"}))


backup = click.Group(
    "backup",
    [enable.enable, list_, now, verify, enable.disable, bootstrap.bootstrap],
    help="""Take backups, list them, and test a restore.

    After `enable` the cluster archives its WAL, takes backups and tests restores by itself, with pgBackRest. To restore, use
    `pgctl recover`, or `pgctl setup --from-backup` on a new host.
    """,
)
