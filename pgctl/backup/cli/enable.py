"""Has `pgctl backup enable`.

It changes no setting before every member has shown that it can use the repository. Each of its steps may be repeated.
It has the members check the repository, gives them its keys, changes the cluster's settings, restarts the servers if
archive_mode needs that, and waits for the first backup.

A cluster has one or two repositories, and an `Ordinal` says which is meant. The *keys* are a repository's options,
credentials and passphrase. The DCS holds only their salted hash, the *digest*, and an agent accepts only keys that match it.
Only one cluster, the *owner*, may write to a repository. To *take over* a repository is to become its owner.
"""

import secrets
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import click

from pgctl.backup import kinds, operations, repository, schedule
from pgctl.backup.cli import questions, runs
from pgctl.backup.kinds import RepositoryOptions
from pgctl.backup.repository import HostCheck, Repository
from pgctl.cli import options
from pgctl.cli.changes.record import OPEN, SUCCESSFUL, Change, Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import settings_operations
from pgctl.cli.operations.restart import rolling_restart
from pgctl.cli.operations.restart.restart_turn import RestartOptions, current_cluster
from pgctl.cli.operations.restart.rolling_restart import RollingRestart
from pgctl.cli.output import prompt
from pgctl.cli.procedures import consent, member_operations
from pgctl.cli.procedures.consent import Proposal
from pgctl.cli.procedures.procedure import TimeUp
from pgctl.cli.procedures.runner import Runner
from pgctl.dcs.store import Applied
from pgctl.model.features.backups import INCREMENTAL, Ordinal, RepositoryState
from pgctl.model.members.member import Member
from pgctl.model.overview import acting_leader, forecast
from pgctl.model.overview.announcement import Announcement, Cost, leader_premise
from pgctl.model.settings import settings_document, settings_table
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import OutcomeUnknown, PgctlError, RequestRefused, UsageError
from pgctl.primitives.units import parse_duration, show_duration
from pgctl.rest.operation import Operation

_APPLIED_WITHIN = 60.0
_RESTART_OPTIONS = RestartOptions(pending=True)
_REPLACE_QUESTION = "The cluster has an archive_command of its own, whose archive would get no more WAL. Replace it?"
_REPLACE_HINT = "To stop that, and archive to this repository instead: --replace-archive-command."
_TAKE_OVER_QUESTION = "That one would stop archiving, and restores would get this cluster's data. Take it over?"
_TAKE_OVER_HINT = (
    "Name another path. Or, if this cluster is the service and the other one is to stop archiving, add --take-over."
)
_RESTART_QUESTION = "archive_mode needs a restart of the servers. Restart them now, the leader's last?"


@options.command("enable")
@click.argument("location", metavar="REPOSITORY")
@options.cluster
@runs.second_option("Keep backups and WAL here too, besides the first repository.")
@click.option("--retention", metavar="DURATION", help="How far back a restore stays possible.  [default: as it is, or 14d]")
@questions.repository_options
@click.option(
    "--replace-archive-command", "replaces", is_flag=True, help="Replace the archive_command that the cluster has now."
)
@click.option("--take-over", is_flag=True, help="Take the repository from another cluster with the same data.")
@click.option("--restart/--no-restart", default=None, help="Restart the servers if archive_mode is off.  [default: ask]")
@click.option("--no-wait", is_flag=True, help="Do not wait for the first backup.")
@options.yes
def enable(
    context: CommandContext,
    location: str,
    cluster: str | None,
    ordinal: Ordinal,
    retention: str | None,
    replaces: bool,
    take_over: bool,
    restart: bool | None,
    no_wait: bool,
    **repository_options: Any,
) -> None:
    """Archive WAL and take encrypted backups, from now on.

    REPOSITORY is s3://BUCKET/PATH, azure://CONTAINER/PATH, gs://BUCKET/PATH, sftp://USER@HOST/PATH, or a directory that all
    members mount. Every member checks it before anything is changed. Run the command again to change the keys or options, or
    to move to another repository.

    The command ends when the first backup is complete. With --no-wait, or without a restart that is needed, it ends earlier,
    and says so.
    """
    retention_patch = _retention_patch(ordinal, retention)
    new_repository = questions.read_repository(location, RepositoryOptions(**repository_options), salt=secrets.token_hex(16))
    setup = _RepositorySetup(context, ordinal, new_repository)
    inquiry = _Inquiry(context, cluster, setup, _Permissions(replaces, take_over, restart))
    latest, checks = consent.obtain(context, inquiry.propose, force=False, ask=inquiry.ask)
    with_backups = partial(_with_backups, ordinal, new_repository.location, retention_patch)
    state = latest.backup.of(ordinal)
    is_in_use = all(check == HostCheck(is_in_use=True) for check in checks.values())
    if is_in_use and with_backups(latest) == latest.config and state.last_backup and not state.problems:
        context.print_message(f"{latest.scope} takes backups in {new_repository.location} already.")
        return
    setup.print_new_passphrase()
    with context.outbox.carrying_out(setup.title):
        earlier_runs = setup.install(latest)
        settings_operations.update(context, latest, with_backups)
    if members := _members_to_restart(latest, checks):
        if not inquiry.permissions.restart:
            command = _restart_command(latest)
            context.warn(
                f"there are no backups until the servers restart, for archive_mode: {command}. The first one follows"
            )
            return
        _restart(context, latest, members)
    also_in_second = "" if ordinal is Ordinal.FIRST else f", also in {new_repository.location}"
    context.print_message(f"{latest.scope} archives its WAL, and takes backups by itself{also_in_second}.")
    if no_wait:
        context.print_message("The first backup is only requested: `pgctl backup list` shows its progress and its result.")
    else:
        with context.outbox.carrying_out(Change("the first backup", Outcome.UNDER_WAY, runs.ADVICE), is_requested=True):
            context.print_message(runs.describe(runs.follow(context, latest, ordinal, INCREMENTAL, earlier_runs)))


def _with_backups(
    ordinal: Ordinal, location: str, retention_patch: Mapping[str, object], cluster: Cluster
) -> Mapping[str, object]:
    """Returns the cluster's settings with the backups turned on."""
    if ordinal is Ordinal.FIRST:
        patch = repository.patch_to_enable(location, cluster.settings.postgresql)
    else:
        patch = {repository.SETTINGS[ordinal]: location}
    return settings_operations.with_patch(cluster, {**retention_patch, "postgresql": patch})


def _retention_patch(ordinal: Ordinal, text: str | None) -> dict[str, object]:
    """Returns the patch of the settings for the value of --retention. Raises UsageError."""
    if text is None:
        return {}
    setting = settings_table.BY_NAME[repository.RETENTIONS[ordinal]]
    problem = f'--retention "{text}" cannot be used'
    hint = 'Write it with a unit, such as 30d or "3 months".'
    try:
        seconds = parse_duration(text)
    except ValueError as error:
        raise UsageError(problem, detail=str(error), hint=hint) from None
    if setting.minimum is not None and seconds < setting.minimum:
        detail = f"it means {show_duration(seconds)}, and the least is {show_duration(setting.minimum)}"
        raise UsageError(problem, detail=detail, hint=hint)
    patch: dict[str, object] = {setting.name: round(seconds)}
    if errors := settings_document.errors(patch):
        raise UsageError(problem, detail=errors[0], hint=hint)
    return patch


class _RepositorySetup:
    """Has the members check a repository, and then gives them its keys. The methods raise PgctlError."""

    def __init__(self, context: CommandContext, ordinal: Ordinal, new_repository: Repository) -> None:
        self._context = context
        self.ordinal = ordinal
        self.title = f"the setup of {new_repository.location}"
        self._is_passphrase_generated = not new_repository.passphrase
        self._repository = new_repository._replace(passphrase=new_repository.passphrase or secrets.token_urlsafe(32))
        self._checked_by: Collection[str] = ()

    def check(self, cluster: Cluster) -> dict[str, HostCheck]:
        """Has the leader and then all other members check the repository. Returns their answers by name."""
        leader = _require_primary(cluster)
        if self.ordinal is Ordinal.SECOND and not repository.location_in_use(cluster.settings):
            raise RequestRefused(f"{cluster.scope} has no first repository", hint="Leave out --second.")
        if not self._checked_by:
            _warn_of_plain_http(self._context, cluster)
            _warn_of_expiry(self._context, self._repository)
        checks = self._propose(cluster.scope, leader)
        # `locked` means that the repository has backups under another passphrase, so the user must supply that one.
        if self._is_passphrase_generated and checks[leader.name].locked:
            self._context.print_message(f"{self._repository.location} has backups already.")
            self._is_passphrase_generated = False
            self._repository = self._repository._replace(
                passphrase=questions.ask_secret("Their passphrase", "--passphrase-file")
            )
            checks = self._propose(cluster.scope, leader)
        self._require_passed(checks)
        checks |= self._send([member for member in cluster.members if member != leader], operations.CHECK_REPOSITORY)
        self._require_passed(checks)
        if sorted(checks) != self._checked_by:
            self._checked_by = sorted(checks)
            self._context.print_message(
                f"{self._repository.location} can be read and written by {', '.join(sorted(checks))}."
            )
            for name in membership.silent_members(cluster):
                self._context.warn(f"{name} is unreachable. It gets the keys and checks the repository when it is back")
        return checks

    def print_new_passphrase(self) -> None:
        """Prints a generated passphrase. Call it before the first change, while output that is lost ends the command."""
        if self._is_passphrase_generated:
            self._context.result_fields["passphrase"] = self._repository.passphrase
            with self._context.requiring_output():
                self._context.print_message(f"\nThe passphrase of the backups:\n\n    {self._repository.passphrase}\n")
            self._context.print_message(
                "Keep it outside the cluster. It cannot be changed, and no backup can be read without it.", ""
            )

    def install(self, cluster: Cluster) -> int:
        """Creates the stanza on the leader, stores the digest of the keys in the DCS, and sends the keys to all members.

        Returns the number of runs before the backup that this requests.
        """
        self._require_passed(self._send([_require_primary(cluster)], operations.CREATE_REPOSITORY))
        state = update_state(self._context, cluster.scope, self.ordinal, self._with_new_keys)
        self._require_passed(self._send(cluster.members, operations.INSTALL_KEYS))
        return state.runs

    def _with_new_keys(self, state: RepositoryState) -> RepositoryState:
        """Returns the state that names the new keys, and requests the repository's take-over and a backup."""
        # What is known of a repository at another location does not apply to the new one.
        base_state = state if state.repository == self._repository.location else schedule.without_repository(state)
        return base_state._replace(
            configuration=self._repository.digest,  # the agents accept only keys with this digest
            proposed="",
            take_over=True,
            requested=base_state.requested or INCREMENTAL,
        )

    def _propose(self, scope: str, leader: Member) -> dict[str, HostCheck]:
        """Stores the digest of the keys in the DCS as a proposal, and has the leader check the repository."""
        digest = self._repository.digest
        with self._context.outbox.requesting(Change(f"the permission to check {self._repository.location}")):
            update_state(self._context, scope, self.ordinal, lambda state: state._replace(proposed=digest))
        self._context.outbox.forget()  # it only lets the members try these keys
        self._context.print_status(f"checking {self._repository.location}")
        return self._send([leader], operations.CHECK_REPOSITORY)

    def _send(self, members: Sequence[Member], step: Operation[operations.Proposal, HostCheck]) -> dict[str, HostCheck]:
        """Sends the repository to the members for one step, and returns their answers. A failed request gives an error."""
        checks = {}
        request = operations.Proposal(self._repository, self.ordinal)
        for result in member_operations.send(self._context, members, step, request):
            if result.outcome is Outcome.UNKNOWN:
                raise OutcomeUnknown(f"{result.member} has not confirmed its part of the setup", detail=result.text)
            if check := result.read(step):
                checks[result.member] = check
            elif result.is_not_implemented:
                checks[result.member] = HostCheck("it runs Patroni or an earlier pgctl", hint="Update its agent first.")
            else:
                checks[result.member] = HostCheck(result.text, hint="`pgctl list` shows the members.")
        return checks

    def _require_passed(self, checks: dict[str, HostCheck]) -> None:
        if failed := {name: check for name, check in checks.items() if check.error}:
            raise PgctlError(
                f"{', '.join(failed)} cannot use {self._repository.location}",
                detail="; ".join(dict.fromkeys(check.error for check in failed.values())),
                hint=" ".join(dict.fromkeys(check.hint for check in failed.values())),
            )


class _Permissions(NamedTuple):
    """What the options allow without a question. `restart` is None while that is open."""

    replace_archive_command: bool
    take_over: bool
    restart: bool | None


class _Inquiry:
    """Has the two functions that `consent.obtain` needs. There are up to three questions, all before the first change."""

    def __init__(
        self, context: CommandContext, name: str | None, setup: _RepositorySetup, permissions: _Permissions
    ) -> None:
        self._context = context
        self._name = name
        self._setup = setup
        self._can_ask = prompt.is_interactive() or prompt.assumes_yes()
        self._asks_for_restart = permissions.restart is None and self._can_ask
        self.permissions = permissions
        self._questions: list[str] = []
        """The questions of the last proposal that end the command if the answer is no."""

    def propose(self) -> Proposal[tuple[Cluster, dict[str, HostCheck]]]:
        """Returns the cluster and the members' checks. Raises RequestRefused for a cost to which nobody can consent."""
        cluster = self._context.read_cluster(self._name)
        acting_leader.require_dcs(cluster)
        checks = self._setup.check(cluster)
        self._questions = []
        costs = []
        # Only the first repository is filled by archive_command. The agent forwards WAL to the second.
        replaces_archive = self._setup.ordinal is Ordinal.FIRST and any(check.foreign_archive for check in checks.values())
        if replaces_archive and not self.permissions.replace_archive_command:
            self._add_question(_REPLACE_QUESTION, "the cluster has an archive_command of its own", hint=_REPLACE_HINT)
            costs.append(Cost("the end of the cluster's own archive_command"))
        # If another cluster owns the repository, the leader describes that cluster's timeline history.
        other_history = checks[cluster.leader_name or ""].other_history
        if other_history and not self.permissions.take_over:
            question = f"Another cluster owns the repository: {other_history}. {_TAKE_OVER_QUESTION}"
            self._add_question(question, "another cluster owns the repository", other_history, hint=_TAKE_OVER_HINT)
            costs.append(Cost("that another cluster loses the repository"))
        restarted = _members_to_restart(cluster, checks) if self._asks_for_restart or self.permissions.restart else []
        answers = member_operations.ask_status(self._context, restarted)
        restarts = forecast.of_restart(cluster, restarted, unready={}, answers=answers)
        restart_question = _RESTART_QUESTION if restarted and self._asks_for_restart else ""
        announcement = restarts._replace(
            action="setup of the backups",
            question=next(iter(self._questions), restart_question),
            premises=leader_premise(cluster),
            costs=(*costs, *restarts.costs),
            keeps_commits=False,  # the wait for the first backup is long, and a failover does not harm it
            changes=(self._setup.title, *(_RESTART_OPTIONS.title(cluster.scope, member.name) for member in restarted)),
            if_unfinished="The same command, with the same passphrase, does what is left.",
        )
        return Proposal(announcement, (cluster, checks))

    def _add_question(self, question: str, problem: str, detail: str = "", *, hint: str) -> None:
        if not self._can_ask:
            raise RequestRefused(f"{problem}, and nothing was changed", detail=detail, hint=hint)
        self._questions.append(question)

    def ask(self, context: CommandContext, announcement: Announcement) -> None:
        """Asks each question. After a "no" to the restart, the rest is done."""
        context.warn(*announcement.warnings)
        for question in self._questions:
            prompt.confirm(question)
        if announcement.steps and self._asks_for_restart:
            context.print_message(*announcement.lines)
            try:
                prompt.confirm(_RESTART_QUESTION, "Use --restart or --no-restart.")
            except prompt.Declined:
                self._asks_for_restart = False
            self.permissions = self.permissions._replace(restart=self._asks_for_restart)


def _require_primary(cluster: Cluster) -> Member:
    if cluster.settings.standby_cluster is not None:
        raise RequestRefused("a standby cluster takes no backups", hint="Enable them on the cluster that it follows.")
    if cluster.leader_member is None or not membership.is_leading(cluster.leader_member):
        raise RequestRefused(f"{cluster.scope} has no primary", hint="`pgctl explain` says why.")
    return cluster.leader_member


def _warn_of_plain_http(context: CommandContext, cluster: Cluster) -> None:
    urls = (urlsplit(member.api_url or "") for member in cluster.members)
    if any(url.scheme == "http" and url.hostname not in ("127.0.0.1", "::1", "localhost") for url in urls):
        context.warn("the members' REST APIs have no TLS, so the repository's keys cross the network unencrypted")


def _warn_of_expiry(context: CommandContext, new_repository: Repository) -> None:
    """Warns if the credentials are a signature that carries its own expiry time."""
    if expiry := kinds.expiry(new_repository.options):
        expires_at = f"{expiry:%Y-%m-%dT%H:%M:%SZ}"
        context.warn(f"the signature expires at {expires_at}, and archiving stops then: run this command again before that")


def update_state(
    context: CommandContext, scope: str, ordinal: Ordinal, change: Callable[[RepositoryState], RepositoryState]
) -> RepositoryState:
    """Changes the state of a repository in the DCS, and returns it. Raises PgctlError, StoreUnreachable, OutcomeUnknown.

    The agents write the same key, so the write is a compare-and-swap, which is tried several times.
    """
    store = context.store(scope)
    for _ in range(10):
        state, revision = store.read_backup(budget=context.budget())
        changed_state = state.changed(ordinal, change)
        if isinstance(store.write_backup(changed_state, expect=revision, budget=context.budget()), Applied):
            return changed_state.of(ordinal)
    raise PgctlError("members keep changing the state of the backups", hint="Try again.")


def _members_to_restart(cluster: Cluster, checks: Mapping[str, HostCheck]) -> list[Member]:
    """Returns the members whose archive_mode is off, with the leader last."""
    members = (member for member in cluster.members if checks[member.name].needs_restart)
    return sorted(members, key=lambda member: (member.name == cluster.leader_name, member.name))


def _restart_command(cluster: Cluster) -> str:
    return f"`pgctl restart {cluster.scope} --pending`"


def _restart(context: CommandContext, before: Cluster, members: Sequence[Member]) -> None:
    """Restarts these members' servers for archive_mode, and no other. Raises PgctlError, OutcomeUnknown."""
    names = {member.name for member in members}
    hint = f"The first backup follows {_restart_command(before)}."

    def why_not_pending(latest: Cluster) -> str | None:
        late = [member.name for member in latest.members if member.name in names and not member.pending_restart]
        return f"no pending restart shows for {', '.join(late)}" if late else None

    # A member whose agent has not applied the new archive_mode yet would be skipped.
    runner = Runner(context, before)
    if isinstance(time_up := runner.wait_until(why_not_pending, _APPLIED_WITHIN), TimeUp):
        raise PgctlError("the servers were not restarted", detail=time_up.reason, hint=hint)
    seen = runner.wait(lambda seen: seen)
    if seen.keys.leader_name in names and before.leader_name not in names:
        raise PgctlError(
            "the servers were not restarted", detail=f"{seen.keys.leader_name} has become the leader", hint=hint
        )
    chosen = [member for member in current_cluster(seen).members if member.name in names]
    plan = RollingRestart.of(seen, chosen, replace(_RESTART_OPTIONS, leader_only=names <= {seen.keys.leader_name}))
    rolling_restart.check_no_failure(plan.before, plan.members, plan.options)
    results = plan.run(context, runner)
    if any(result.outcome not in SUCCESSFUL | OPEN for result in results):
        raise PgctlError("not all servers have restarted", hint=hint)
    if not (member_operations.have_succeeded(results) and rolling_restart.await_service(context, plan.before, results)):
        raise OutcomeUnknown("it is not known whether all servers have restarted", hint=hint)
