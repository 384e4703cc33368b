"""Has `pgctl backup enable` and `disable`.

`enable` changes no setting before every member has shown that it can use the repository. Each of its steps may be repeated.
It has the members check the repository, gives them its keys, changes the cluster's settings, restarts the servers if
archive_mode needs that, and waits for the first backup.

A cluster has one or two repositories, and an `Ordinal` says which is meant. The *keys* are a repository's options,
credentials and passphrase. The DCS holds only their salted hash, the *digest*, and an agent accepts only keys that match it.
Only one cluster, the *owner*, may write to a repository. To *take over* a repository is to become its owner.
"""

import secrets
from collections.abc import Callable, Sequence
from typing import Any
from urllib.parse import urlsplit

import click

from pgctl.backup import kinds, operations, repository, schedule
from pgctl.backup.cli import questions, runs
from pgctl.backup.kinds import RepositoryOptions
from pgctl.backup.operations import Proposal
from pgctl.backup.repository import HostCheck, Repository
from pgctl.cli import options
from pgctl.cli.commands.control import restart as restart_command
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import member_operations, settings_operations
from pgctl.cli.output import prompt
from pgctl.dcs.store import Applied
from pgctl.model.features.backups import INCREMENTAL, Ordinal, RepositoryState
from pgctl.model.members.member import Member
from pgctl.model.settings import settings_document, settings_table
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ExitCode, OutcomeUnknown, PgctlError, RequestRefused, UsageError
from pgctl.primitives.units import parse_duration, show_duration
from pgctl.rest.operation import Operation

_APPLIED_WITHIN = 60.0


@options.command("enable", formatted=False)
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
) -> ExitCode:
    """Archive WAL and take encrypted backups, from now on.

    REPOSITORY is s3://BUCKET/PATH, azure://CONTAINER/PATH, gs://BUCKET/PATH, sftp://USER@HOST/PATH, or a directory that all
    members mount. Every member checks it before anything is changed. Run the command again to change the keys or options, or
    to move to another repository.

    The command ends when the first backup is complete. With --no-wait, or without a restart that is needed, it ends earlier,
    and says so.
    """
    retention_patch = _retention_patch(ordinal, retention)
    new_repository = questions.read_repository(location, RepositoryOptions(**repository_options), salt=secrets.token_hex(16))
    current_cluster = context.read_cluster(cluster)
    leader = _require_primary(current_cluster)
    if ordinal is Ordinal.SECOND and not repository.location_in_use(current_cluster.settings):
        raise RequestRefused(f"{current_cluster.scope} has no first repository", hint="Leave out --second.")
    _warn_of_plain_http(context, current_cluster)
    _warn_of_expiry(context, new_repository)
    setup = _RepositorySetup(context, current_cluster, ordinal, new_repository)
    checks = setup.check(leader)
    has_other_archive_command = any(check.foreign_archive for check in checks.values())
    # Only the first repository is filled by archive_command. The agent forwards WAL to the second.
    if ordinal is Ordinal.FIRST and has_other_archive_command and not replaces:
        _confirm_new_archive_command()
    # If another cluster owns the repository, the leader describes that cluster's timeline history.
    other_owners_history = checks[leader.name].other_history
    if other_owners_history and not take_over:
        _confirm_take_over(context, other_owners_history)
    setup.install(leader)
    _store_settings(context, current_cluster, ordinal, new_repository, retention_patch)
    needs_restart = any(check.needs_restart for check in checks.values())
    if needs_restart and not _offer_restart(context, current_cluster, checks, restart):
        return ExitCode.DONE
    _report_first_backup(context, current_cluster, ordinal, new_repository, wait=not no_wait)
    return ExitCode.DONE


def _store_settings(
    context: CommandContext,
    cluster: Cluster,
    ordinal: Ordinal,
    new_repository: Repository,
    retention_patch: dict[str, object],
) -> None:
    """Writes the repository and its retention to the cluster's settings, which turns the backups on."""
    patch = dict(retention_patch)
    if ordinal is Ordinal.FIRST:
        patch["postgresql"] = repository.patch_to_enable(new_repository.location, cluster.settings.postgresql)
    else:
        patch["postgresql"] = {repository.SETTINGS[ordinal]: new_repository.location}
    settings_operations.change(context, cluster, patch, title="backups")  # Ctrl-C reports `action` as requested
    _set_interrupt_message(context, cluster.scope, ordinal)


def _set_interrupt_message(context: CommandContext, scope: str, ordinal: Ordinal) -> None:
    """Sets what the user is told after Ctrl-C from now on: that backups are on, and how to turn them off."""
    # The setup is complete, so this one entry replaces those that its single steps have added.
    context.sent_requests[:] = ["backups, beginning with the first one: see `pgctl backup list`"]
    second_option = " --second" if ordinal is Ordinal.SECOND else ""
    context.withdrawal_hint = f"`pgctl backup disable {scope}{second_option}` turns them off."


def _report_first_backup(
    context: CommandContext, cluster: Cluster, ordinal: Ordinal, new_repository: Repository, *, wait: bool
) -> None:
    """Says that backups are on, and follows the first one if `wait` is set. `cluster` was read before they were on."""
    also_in_second = "" if ordinal is Ordinal.FIRST else f", also in {new_repository.location}"
    context.print_message(f"{cluster.scope} archives its WAL, and takes backups by itself{also_in_second}.")
    if not wait:
        context.print_message("The first backup is only requested: `pgctl backup list` shows its progress and its result.")
    else:
        earlier_run_count = cluster.backup.of(ordinal).runs
        first_backup = runs.follow(context, cluster.scope, ordinal, INCREMENTAL, earlier_run_count)
        context.print_message(runs.describe(first_backup))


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

    def __init__(self, context: CommandContext, cluster: Cluster, ordinal: Ordinal, new_repository: Repository) -> None:
        self._context = context
        self._cluster = cluster
        self._ordinal = ordinal
        self._is_passphrase_generated = not new_repository.passphrase
        self._repository = new_repository._replace(passphrase=new_repository.passphrase or secrets.token_urlsafe(32))

    def check(self, leader: Member) -> dict[str, HostCheck]:
        """Has the leader and then all other members check the repository. Returns their answers by name."""
        checks = self._propose(leader)
        # `locked` means that the repository has backups under another passphrase, so the user must supply that one.
        if self._is_passphrase_generated and checks[leader.name].locked:
            self._context.print_message(f"{self._repository.location} has backups already.")
            self._is_passphrase_generated = False
            self._repository = self._repository._replace(
                passphrase=questions.ask_secret("Their passphrase", "--passphrase-file")
            )
            checks = self._propose(leader)
        self._require_passed(checks)
        checks |= self._send([member for member in self._cluster.members if member != leader], operations.CHECK_REPOSITORY)
        self._require_passed(checks)
        self._context.print_message(f"{self._repository.location} can be read and written by {', '.join(sorted(checks))}.")
        return checks

    def install(self, leader: Member) -> None:
        """Creates the stanza on the leader, stores the digest of the keys in the DCS, and sends the keys to all members."""
        context = self._context
        if self._is_passphrase_generated:  # before anything is encrypted with it
            context.print_text(f"\nThe passphrase of the backups:\n\n    {self._repository.passphrase}\n\n")
            context.print_message(
                "Keep it outside the cluster. It cannot be changed, and no backup can be read without it.", ""
            )
        # After Ctrl-C, the user is told that this was requested.
        context.sent_requests.append("a part of the setup. The same command, with this passphrase, continues it")
        self._require_passed(self._send([leader], operations.CREATE_REPOSITORY))
        update_state(context, self._cluster.scope, self._ordinal, self._with_new_keys)
        self._require_passed(self._send(self._cluster.members, operations.INSTALL_KEYS))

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

    def _propose(self, leader: Member) -> dict[str, HostCheck]:
        """Stores the digest of the keys in the DCS as a proposal, and has the leader check the repository."""
        digest = self._repository.digest
        update_state(self._context, self._cluster.scope, self._ordinal, lambda state: state._replace(proposed=digest))
        self._context.print_status(f"checking {self._repository.location}")
        return self._send([leader], operations.CHECK_REPOSITORY)

    def _send(self, members: Sequence[Member], step: Operation[Proposal, HostCheck]) -> dict[str, HostCheck]:
        """Sends the repository to the members for one step, and returns their answers. A failed request gives an error."""
        checks = {}
        for result in member_operations.send(self._context, members, step, Proposal(self._repository, self._ordinal)):
            if check := result.read(step):
                checks[result.member] = check
            elif result.status == 501:  # Not Implemented
                checks[result.member] = HostCheck("it runs Patroni or an earlier pgctl", hint="Update its agent first.")
            elif result.status == 403:  # Forbidden
                hint = "If its agent is older than this command, update it first."
                checks[result.member] = HostCheck(result.text, hint=hint)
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
) -> None:
    """Changes the state of a repository in the DCS. Raises StoreUnreachable, OutcomeUnknown.

    The agents write the same key, so the write is a compare-and-swap, which is tried several times.
    """
    store = context.store(scope)
    for _ in range(10):
        state, revision = store.read_backup(budget=context.budget())
        if isinstance(store.write_backup(state.changed(ordinal, change), expect=revision, budget=context.budget()), Applied):
            return
    raise OutcomeUnknown("members keep changing the state of the backups", hint="Try again.")


def _confirm_new_archive_command() -> None:
    hint = "To stop that, and archive to this repository instead: --replace-archive-command."
    if not (prompt.is_interactive() or prompt.assumes_yes()):
        raise RequestRefused("the cluster has an archive_command of its own, and nothing was changed", hint=hint)
    prompt.confirm("The cluster has an archive_command of its own, whose archive would get no more WAL. Replace it?", hint)


def _confirm_take_over(context: CommandContext, other_owners_history: str) -> None:
    hint = "Name another path. Or, if this cluster is the service and the other one is to stop archiving, add --take-over."
    if not (prompt.is_interactive() or prompt.assumes_yes()):
        raise RequestRefused(
            "another cluster owns the repository, and nothing was changed", detail=other_owners_history, hint=hint
        )
    context.print_message(f"Another cluster owns the repository: {other_owners_history}.")
    prompt.confirm("That one would stop archiving, and restores would get this cluster's data. Take it over?", hint)


def _offer_restart(
    context: CommandContext, cluster: Cluster, checks: dict[str, HostCheck], should_restart: bool | None
) -> bool:
    """Restarts the servers whose archive_mode is off, if the user wants that. Returns whether they restarted."""
    question = "archive_mode needs a restart of the servers. Restart them now, the leader's last? [y/N]: "
    if should_restart is None and prompt.assumes_yes():
        should_restart = True
    elif should_restart is None and prompt.is_interactive():
        should_restart = prompt.ask(question, "Use --restart or --no-restart.").strip().lower() in ("y", "yes")
    command = f"pgctl restart {cluster.scope} --pending"
    if not should_restart:
        context.warn(f"there are no backups until the servers restart, for archive_mode: `{command}`. The first one follows")
        return False
    members_to_restart = [name for name, check in checks.items() if check.needs_restart]

    def is_restart_pending(latest: Cluster) -> bool:
        return all(member.pending_restart for member in latest.members if member.name in members_to_restart)

    # `restart --pending` skips a member whose agent has not applied the new archive_mode yet.
    context.read_until(cluster.scope, context.deadline(_APPLIED_WITHIN), is_restart_pending)
    exit_code = click.get_current_context().invoke(restart_command.restart, words=(cluster.scope,), pending=True, force=True)
    if exit_code:
        raise PgctlError("not all servers have restarted", hint=f"The first backup follows `{command}`.")
    return True


@options.command("disable", formatted=False)
@options.cluster
@runs.second_option("Stop using the second repository, and keep the first.")
@options.force
def disable(context: CommandContext, cluster: str | None, ordinal: Ordinal, force: bool) -> None:
    """Stop archiving and taking backups.

    The repositories keep what they have, and the members keep their keys. The command ends when the primary's agent has
    stopped using them.
    """
    current_cluster = context.read_cluster(cluster)
    # A paired standby cluster only keeps the setting for its promotion. Its primary cluster takes the backups.
    if repository.location_after_promotion(current_cluster.settings, ordinal):
        raise runs.not_enabled_error(current_cluster)
    if not repository.location_in_use(current_cluster.settings, ordinal):
        context.print_message(
            f"{current_cluster.scope} {'takes no backups' if ordinal is Ordinal.FIRST else 'has no second repository'}."
        )
        return
    locations = repository.configured_locations(current_cluster.settings.postgresql)
    if ordinal is Ordinal.FIRST:
        ordinals_to_disable = list(locations)  # disabling the first repository disables the second too
        question = f"What {current_cluster.scope} writes from now on could not be restored. Stop its backups?"
        patch = repository.patch_to_disable(current_cluster.settings.postgresql)
        result = f"takes no more backups. Those in {' and '.join(locations.values())} stay until you delete them."
    else:
        ordinals_to_disable = [ordinal]
        question = f"What {current_cluster.scope} writes from now on would be in {locations[Ordinal.FIRST]} alone. Continue?"
        patch = {repository.SETTINGS[ordinal]: None}
        result = f"has no second repository any more. The backups in {locations[ordinal]} stay until you delete them."
    if not force:
        prompt.confirm(question)
    # After Ctrl-C, the user is told that `action` was requested, and is shown the hint.
    settings_operations.change(context, current_cluster, {"postgresql": patch}, title="no backups")
    context.withdrawal_hint = "`pgctl backup enable` turns them on again."
    if membership.is_leading(current_cluster.leader_member):
        _await_disabled(context, current_cluster.scope, ordinals_to_disable)
    context.print_message(f"{current_cluster.scope} {result}")


def _await_disabled(context: CommandContext, scope: str, ordinals: Sequence[Ordinal]) -> None:
    """Waits until the leader has removed these repositories from the backups' state in the DCS. Raises OutcomeUnknown."""

    def is_disabled(cluster: Cluster) -> bool:
        return not any(cluster.backup.of(ordinal).repository for ordinal in ordinals)

    if not is_disabled(context.read_until(scope, context.deadline(_APPLIED_WITHIN), is_disabled, 1.0)):
        hint = "It may be waiting for the repository. `pgctl explain --verbose` lists its tasks."
        raise OutcomeUnknown("the setting is changed, but the leader has not confirmed that", hint=hint)
