"""`pgctl backup enable` and `disable`. Each step may be repeated. Nothing changes before every member has passed."""

import secrets
from collections.abc import Callable, Sequence
from typing import Any
from urllib.parse import urlsplit

import click

from pgctl.backup import repository, schedule
from pgctl.backup.cli import questions, runs
from pgctl.backup.repository import HostCheck, Repository
from pgctl.cli import options
from pgctl.cli.commands.control import restart as restart_command
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import members as member_operations
from pgctl.cli.operations import settings as settings_operations
from pgctl.cli.operations.members import RequestOutcome
from pgctl.cli.output import prompt
from pgctl.dcs.store import Applied
from pgctl.model import health
from pgctl.model.backup import INCREMENTAL, BackupState
from pgctl.model.cluster import Cluster
from pgctl.model.member import Member
from pgctl.model.values import json_values
from pgctl.primitives.errors import ExitCode, OutcomeUnknown, PgctlError, RequestRefused
from pgctl.rest import schema

_STEP_WITHIN = 100.0
_APPLIED_WITHIN = 60.0


@options.command("enable", formatted=False)
@click.argument("location", metavar="REPOSITORY")
@options.cluster
@questions.repository_options
@click.option("--replace-archive-command", "replaces", is_flag=True, help="Stop archiving to where the cluster does now.")
@click.option("--restart/--no-restart", default=None, help="Restart the servers if archive_mode is off.  [default: ask]")
@click.option("--no-wait", is_flag=True, help="Do not wait for the first backup.")
@options.yes
def enable(
    context: CommandContext,
    location: str,
    cluster: str | None,
    replaces: bool,
    restart: bool | None,
    no_wait: bool,
    **given: Any,
) -> ExitCode:
    """Archive WAL and take encrypted backups, from now on.

    REPOSITORY is s3://BUCKET/PATH, or a directory that all members mount. Every member checks it before anything is changed.
    Run the command again to change the keys or options, or to move to another repository.
    """
    wanted = questions.read(location, questions.Given(**given), secrets.token_hex(16))
    found = context.read_cluster(cluster)
    leader = _leader(found)
    invented = not wanted.passphrase
    wanted = wanted._replace(passphrase=wanted.passphrase or secrets.token_urlsafe(32))
    _warn_of_plain_http(context, found)
    checks = _check(context, found, wanted, [leader])
    if invented and checks[leader.name].locked:
        context.print_message(f"{wanted.location} has backups already.")
        invented, wanted = False, wanted._replace(passphrase=questions.ask_secret("Their passphrase", "--passphrase-file"))
        checks = _check(context, found, wanted, [leader])
    _require_passed(wanted, checks)
    checks |= _step(context, [each for each in found.members if each != leader], "check", wanted)
    _require_passed(wanted, checks)
    context.print_message(f"{wanted.location} can be read and written by {', '.join(sorted(checks))}.")
    if any(each.foreign_archive for each in checks.values()) and not replaces:
        _confirm_replacement()
    if invented:  # before anything is encrypted with it
        context.print_text(f"\nThe passphrase of the backups:\n\n    {wanted.passphrase}\n\n")
        context.print_message("Keep it outside the cluster. It cannot be changed, and no backup can be read without it.", "")
    context.sent_requests.append("a part of the setup. The same command, with this passphrase, continues it")
    _require_passed(wanted, _step(context, [leader], "create", wanted))
    update(context, found.scope, lambda state: _using(state, wanted))
    _require_passed(wanted, _step(context, found.members, "install", wanted))
    patch = {"postgresql": repository.enabling(wanted.location, found.settings.postgresql)}
    settings_operations.change(context, found, patch, "backups")
    context.sent_requests[:] = ["backups, beginning with the first one: see `pgctl backup list`"]
    if any(each.needs_restart for each in checks.values()) and not _restart(context, found, checks, restart):
        return ExitCode.DONE
    context.print_message(f"{found.scope} archives its WAL, and takes backups by itself.")
    if not no_wait:
        context.print_message(runs.describe(runs.follow(context, found.scope, INCREMENTAL, found.backup.runs)))
    return ExitCode.DONE


def _leader(cluster: Cluster) -> Member:
    if cluster.settings.standby_cluster is not None:
        raise RequestRefused("a standby cluster takes no backups", hint="Enable them on the cluster that it follows.")
    if cluster.leader_member is None or not health.is_leading(cluster.leader_member):
        raise RequestRefused(f"{cluster.scope} has no primary", hint="`pgctl explain` says why.")
    return cluster.leader_member


def _warn_of_plain_http(context: CommandContext, cluster: Cluster) -> None:
    places = (urlsplit(member.api_url or "") for member in cluster.members)
    if any(each.scheme == "http" and each.hostname not in ("127.0.0.1", "::1", "localhost") for each in places):
        context.warn("the members' REST APIs have no TLS, so the repository's keys cross the network unencrypted")


def update(context: CommandContext, scope: str, change: Callable[[BackupState], BackupState]) -> None:
    """Changes the document `backup` in the DCS. Raises StoreUnreachable, OutcomeUnknown."""
    store = context.store(scope)
    for _ in range(10):
        state, revision = store.read_backup(budget=context.budget())
        if isinstance(store.write_backup(change(state), expect=revision, budget=context.budget()), Applied):
            return
    raise OutcomeUnknown("members keep changing the state of the backups", hint="Try again.")


def _using(state: BackupState, wanted: Repository) -> BackupState:
    """Requests a backup, too."""
    kept = state if state.repository == wanted.location else schedule.without_repository(state)
    return kept._replace(configuration=wanted.digest, proposed="", requested=kept.requested or INCREMENTAL)


def _check(context: CommandContext, cluster: Cluster, wanted: Repository, members: Sequence[Member]) -> dict[str, HostCheck]:
    update(context, cluster.scope, lambda state: state._replace(proposed=wanted.digest))
    context.print_status(f"checking {wanted.location}")
    return _step(context, members, "check", wanted)


def _step(context: CommandContext, members: Sequence[Member], step: str, wanted: Repository) -> dict[str, HostCheck]:
    body, found = {"step": step, "repository": wanted._asdict()}, {}
    for result in member_operations.send(context, members, "POST", schema.BACKUP_REPOSITORY, body, _STEP_WITHIN):
        if result.outcome is RequestOutcome.DONE:
            found[result.member] = json_values.record(HostCheck, json_values.load(result.body))
        elif result.status == 501:
            found[result.member] = HostCheck("it runs Patroni or an earlier pgctl", "Update its agent first.")
        else:
            found[result.member] = HostCheck(result.text, "`pgctl list` shows the members.")
    return found


def _require_passed(wanted: Repository, checks: dict[str, HostCheck]) -> None:
    failed = {name: each for name, each in checks.items() if each.error}
    if failed:
        errors = dict.fromkeys(each.error for each in failed.values())
        raise PgctlError(
            f"{', '.join(failed)} cannot use {wanted.location}",
            detail="; ".join(errors),
            hint=" ".join(dict.fromkeys(each.hint for each in failed.values())),
        )


def _confirm_replacement() -> None:
    hint = "To stop that, and archive to this repository instead: --replace-archive-command."
    if not (prompt.on_terminal() or prompt.assumes_yes()):
        raise RequestRefused("the cluster has an archive_command of its own, and nothing was changed", hint=hint)
    prompt.confirm("The cluster has an archive_command of its own, whose archive would get no more WAL. Replace it?", hint)


def _restart(context: CommandContext, cluster: Cluster, checks: dict[str, HostCheck], wanted: bool | None) -> bool:
    """Restarts the servers whose archive_mode is off, if the user wants that. Returns whether they were."""
    question = "archive_mode needs a restart of the servers. Restart them now, the leader's last? [y/N]: "
    if wanted is None and prompt.assumes_yes():
        wanted = True
    elif wanted is None and prompt.on_terminal():
        wanted = prompt.ask(question, "Use --restart or --no-restart.").strip().lower() in ("y", "yes")
    command = f"pgctl restart {cluster.scope} --pending"
    if not wanted:
        context.warn(f"there are no backups until the servers restart, for archive_mode: `{command}`. The first one follows")
        return False
    names = [name for name, each in checks.items() if each.needs_restart]
    context.read_until(
        cluster.scope,
        context.deadline(_APPLIED_WITHIN),
        lambda now: all(each.pending_restart for each in now.members if each.name in names),
    )
    if click.get_current_context().invoke(restart_command.restart, words=(cluster.scope,), pending=True, force=True):
        raise PgctlError("not all servers have restarted", hint=f"The first backup follows `{command}`.")
    return True


@options.command("disable", formatted=False)
@options.cluster
@options.force
def disable(context: CommandContext, cluster: str | None, force: bool) -> None:
    """Stop archiving and taking backups.

    The repository keeps what it has, and the members keep its keys.
    """
    found = context.read_cluster(cluster)
    if not (location := repository.in_use(found.settings)):
        context.print_message(f"{found.scope} takes no backups.")
        return
    if not force:
        prompt.confirm(f"What {found.scope} writes from now on could not be restored. Stop its backups?")
    settings_operations.change(context, found, {"postgresql": repository.disabling(found.settings.postgresql)}, "no backups")
    context.print_message(f"{found.scope} takes no more backups. Those in {location} stay until you delete them.")
