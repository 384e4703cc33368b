"""Adds `--from-backup` to `pgctl setup`, which makes a new cluster from the repository of a lost one.

The command only plans the restore, and writes it into the agent's configuration as a bootstrap method. The first agent
restores the data, so an interrupted command loses nothing. With --copy the new cluster is a staging copy, which leaves the
old cluster and its repository alone.

Without --copy the new cluster *takes over* the repository: it becomes the *owner*, the only cluster that may write there.
So the command first looks for a *sign of life* of the old cluster: a member that answers, or an archive that still grows.
The *service* is mainly the old cluster's settings, which the repository stores with the backups.
"""

import os
import re
import secrets
import shutil
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import click

from pgctl.backup import contents, kinds, origin, repository, service, signs_of_life, tuning
from pgctl.backup.cli import enable, former_service, new_cluster, questions
from pgctl.backup.cli.former_service import PROXY_ADVICE, FormerService, SavedCa
from pgctl.backup.inventory import AskPgBackRest
from pgctl.backup.kinds import RepositoryOptions
from pgctl.backup.repository import Repository
from pgctl.backup.signs_of_life import ArchiveWatch
from pgctl.cli import session
from pgctl.cli.context import CommandContext
from pgctl.cli.output import prompt, times
from pgctl.cli.procedures import consent, member_operations
from pgctl.cli.procedures.consent import Proposal
from pgctl.cli.procedures.procedure import Detail, Observation, TimeUp, Wait
from pgctl.cli.procedures.runner import Runner
from pgctl.config import distribution
from pgctl.model.features.backups import INCREMENTAL, Ordinal, RepositoryState
from pgctl.model.overview.announcement import Announcement
from pgctl.model.server import agent_files
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.primitives.errors import (
    ConfigError,
    OutcomeUnknown,
    PgctlError,
    RequestRefused,
    ServerError,
    UsageError,
    explained,
)
from pgctl.primitives.units import Wall, show_bytes
from pgctl.rest import operations as core_operations
from pgctl.setup.cli import hosts, outcome
from pgctl.setup.cli.origin import Origin
from pgctl.setup.cli.proxies import ProxyOptions
from pgctl.setup.files import configuration, defaults, yaml_edit
from pgctl.setup.files.configuration import Member
from pgctl.setup.system import host
from pgctl.setup.system.steps import Command, File, Step, edit_file, systemctl

F = TypeVar("F", bound=Callable[..., Any])

_METHOD_PATH = ("bootstrap", origin.BOOTSTRAP_METHOD)
_INVALID_DATABASES = "SELECT datname FROM pg_catalog.pg_database WHERE datconnlimit = -2"
_GIVE_UP_AFTER = 120.0
"""Seconds for which the agent may report neither a job nor a primary."""
_OWNED_WITHIN = 30.0
"""Seconds to wait for the new cluster to take the repository over."""
_RESTORE_HINT = (
    "`journalctl -u pgctl-agent` has more. Run the command again, if need be with an earlier --backup or another --to."
)
_COPY_OR_TAKE_OVER = (
    "For a test, add --copy, which leaves the old cluster alone. To replace that cluster, stop its agents and servers "
    "first, or add --take-over."
)
take_over_option = click.option("--take-over", is_flag=True, help="Replace the old cluster even if it still runs.")
as_of_option = click.option("--as-of", metavar="TIME", help="Read a bucket that keeps versions as it was at this time.")
timeline_option = click.option(
    "--timeline", type=click.IntRange(1), metavar="NUMBER", help="Follow this timeline.  [default: the service's]"
)


def options(command: F) -> F:
    """Adds the options that `take` reads."""
    command = questions.repository_options(command)
    for option in (
        click.option("--ca-dir", metavar="PATH", help="A copy of the lost /etc/pgctl, to keep its CA.  [default: a new CA]"),
        take_over_option,
        click.option("--copy", is_flag=True, help="Make a copy that does not disturb the old cluster, which still runs."),
        as_of_option,
        timeline_option,
        click.option("--backup", "label", metavar="LABEL", help="Begin with this backup.  [default: the last possible]"),
        click.option("--to", metavar="TIME", help="The recovery target.  [default: the end of the archived WAL]"),
        click.option("--from-backup", metavar="REPOSITORY", help="Restore a lost cluster from its backups."),
    ):
        command = option(command)
    return command


def take(context: CommandContext, setup_options: dict[str, Any]) -> Origin:
    """Returns the origin of the new cluster, and removes this module's options from `setup_options`. Raises UsageError.

    It asks for credentials that are missing.
    """
    repository_options = RepositoryOptions(*(setup_options.pop(name) for name in RepositoryOptions._fields))
    location = setup_options.pop("from_backup")
    to = setup_options.pop("to")
    label = setup_options.pop("label")
    as_of_text = setup_options.pop("as_of")
    copy = setup_options.pop("copy")
    timeline = setup_options.pop("timeline")
    take_over = setup_options.pop("take_over")
    ca_dir = setup_options.pop("ca_dir")
    if location is None:
        if any((*repository_options, to, label, timeline, as_of_text, copy, take_over, ca_dir)):
            raise UsageError("options of a restore were given without a repository", hint="Add --from-backup REPOSITORY.")
        return new_cluster.NewCluster(context)
    if setup_options["adopt"]:
        raise UsageError("--adopt and --from-backup exclude each other")
    check_intent(copy=copy, take_over=take_over)
    if copy and ca_dir:
        raise UsageError("--copy and --ca-dir exclude each other", hint="With that CA a copy could log in to the original.")
    saved_ca = former_service.read_saved_ca(ca_dir) if ca_dir else None
    target = times.parse_past(to, context.local_time())
    as_of_time = times.parse_past(as_of_text, context.local_time())
    # With --copy or --as-of the new cluster never writes to the repository, so temporary credentials will do.
    source = read_repository(location, repository_options, needs_permanent_keys=not (copy or as_of_time))
    source = repository_as_of(source, as_of_time)
    return FromBackup(context, source, target, label, timeline, copy=copy, take_over=take_over, saved_ca=saved_ca)


def check_intent(*, copy: bool, take_over: bool) -> None:
    """Raises UsageError if both options are given."""
    if copy and take_over:
        hint = "--copy leaves the old cluster alone, and --take-over replaces it."
        raise UsageError("--copy and --take-over exclude each other", hint=hint)


def repository_as_of(source: Repository, moment: datetime | None) -> Repository:
    """Returns the repository as it was at that moment, which can only be read. Raises UsageError."""
    if moment is None:
        return source
    if not source.parts.kind.keeps_versions:
        raise UsageError(f"{source.location} keeps no versions of its files", hint="--as-of needs S3, Azure or GCS.")
    return source._replace(options={**source.options, kinds.AS_OF_OPTION: f"{moment.astimezone(UTC):%Y-%m-%d %H:%M:%S}+00"})


def read_repository(location: str, repository_options: RepositoryOptions, *, needs_permanent_keys: bool) -> Repository:
    """Returns a repository that has backups already, so it asks for a missing passphrase. Raises UsageError."""
    source = questions.read_repository(
        location, repository_options, secrets.token_hex(16), needs_permanent_keys=needs_permanent_keys
    )
    passphrase = source.passphrase or questions.ask_secret("The passphrase of the backups", "--passphrase-file")
    return source._replace(passphrase=passphrase)


def choose_restore(
    context: CommandContext, source: Repository, to: datetime | None, label: str | None, timeline: int | None
) -> origin.RestorePlan:
    """Reads the repository, plans the restore, and prints what will be restored. Raises PgctlError."""
    installed = new_cluster.installed_version()
    if installed is None:
        raise ConfigError(
            "this host lacks pgBackRest",
            hint=distribution.read().install_command("pgbackrest"),
        )
    _require_program(source, installed)
    context.print_status(f"reading {source.location}")
    with _temporary_access(source) as ask:
        plan = origin.choose(ask, to, label, timeline)
    if plan.stored_backup.is_block_incremental:  # pgBackRest 2.45 would not refuse it, but hang
        _require_program(source._replace(command_options={tuning.BLOCK_INCREMENTAL: "y"}), installed)
    _require_program(source, installed, plan.contents.archive.major)  # again, now that PostgreSQL's version is known
    backup = plan.stored_backup.backup
    end_time = times.to_text(times.local_time(Wall(plan.end_time)))
    wal = f"its WAL until {end_time}" if to else f"all WAL that was archived, the last of it at {end_time}"
    context.print_message(f"The backup {backup.label} ({show_bytes(backup.size)}) is restored, with {wal}.")
    for other_timeline in plan.other_timelines:
        context.print_message(f"It follows timeline {plan.contents.history.timeline}. Not restored: {other_timeline}.")
    # Without a recovery target the user expects all data, but replay ends at the first missing WAL segment.
    if plan.period.hole is not None and plan.to is None:
        context.warn(f"the archive lacks WAL {plan.period.hole}: what was written after that is lost")
    return plan


class OldCluster:
    """The cluster that has written a repository, and may still run.

    All looks for it share one watch of the archive. So only the first one waits, and a later one notices the WAL that was
    archived while a question waited.
    """

    def __init__(self, context: CommandContext, source: Repository) -> None:
        self._context = context
        self._source = source
        self._watch: ArchiveWatch | None = None

    def find_sign_of_life(self) -> str | None:
        """Returns evidence that it still runs, if there is any. Raises PgctlError."""
        clock = self._context.clock
        self._context.print_status("looking for the old cluster")
        with _temporary_access(self._source) as ask:
            archives = contents.read_archives(ask)
            # A view of the repository at a past time (--as-of) never changes, so watching it would show nothing.
            can_grow = bool(archives) and kinds.AS_OF_OPTION not in self._source.options
            if can_grow and self._watch is None:
                self._watch = ArchiveWatch(ask, archives[-1], clock)
            stored_service = service.last_known(archives, self._source.passphrase)
            identifiers = [archive.identifier for archive in archives]
            sign_of_life = signs_of_life.find_running_member(stored_service, identifiers, clock)
            return sign_of_life or (self._watch.await_sign(ask, self._announce_wait) if self._watch else None)

    def require_no_sign_of_life(self) -> None:
        if sign_of_life := self.find_sign_of_life():
            raise RequestRefused(
                "the old cluster still runs, so nothing was changed", detail=sign_of_life, hint=_COPY_OR_TAKE_OVER
            )

    def _announce_wait(self, seconds: float) -> None:
        self._context.print_message(
            f"Waiting {seconds:.0f} s to see whether the old cluster still archives; --take-over skips that."
        )


def _require_old_cluster_gone(context: CommandContext, old_cluster: OldCluster) -> None:
    """Raises RequestRefused if the old cluster shows a sign of life. The lack of one proves nothing, so it also asks."""
    parameters = click.get_current_context().params
    is_asked = prompt.is_interactive() and not (parameters["yes"] or parameters["dry_run"])

    def propose() -> Proposal[None]:
        old_cluster.require_no_sign_of_life()
        doubt = (
            "The old cluster shows no sign of life, but it may only be unreachable from here. If it still runs, use --copy: "
            "the new one takes over its backups, subscriptions and alerts."
        )
        return Proposal(Announcement("restore", (doubt,), question="Is the old cluster permanently gone?"), None)

    consent.obtain_aloud(context, propose, force=not is_asked)


@contextmanager
def _temporary_access(source: Repository) -> Iterator[AskPgBackRest]:
    """Yields a function that runs pgBackRest on the repository, with a configuration in a temporary directory."""
    with explained("cannot write a temporary file", kind=PgctlError), tempfile.TemporaryDirectory() as directory:
        for name, content in repository.render_files(source, Path(directory), {}).items():
            Path(directory, name).write_text(content, encoding="utf-8")
        yield partial(_run_pgbackrest, source, Path(directory))


def _require_program(source: Repository, installed: str, major: int = 0) -> None:
    """Raises ConfigError for a pgBackRest that is too old, so that it is listed with the host's other obstacles."""
    try:
        source.require_program(installed, major)
    except ServerError as error:
        raise ConfigError(error.message, hint=error.hint) from error


def _run_pgbackrest(source: Repository, directory: Path, words: Sequence[str], seconds: float) -> Sequence[str]:
    """Runs pgBackRest with the arguments `words` for at most `seconds`, and returns its output. Raises PgctlError."""
    program = (*repository.base_command(directory, stanza=False), repository.REPO_OPTION)
    # host.run would raise for a failure, so a shell appends the line "failed" instead, and the whole output is kept.
    command = ("sh", "-c", '"$@" 2>&1 || echo failed', "sh", *program, *words)
    try:
        lines = host.run(command, timeout=seconds).splitlines()
    except PgctlError as error:
        raise PgctlError("the repository does not answer", detail=f"not within {seconds:.0f} s") from error
    if lines[-1:] == ["failed"]:
        raise contents.error_from_output([source.redact(line) for line in lines[:-1]])
    return lines


class FromBackup(Origin):
    """This origin restores the new cluster's data from a repository."""

    proxy_advice = PROXY_ADVICE
    brings_data = True

    def __init__(
        self,
        context: CommandContext,
        source: Repository,
        to: datetime | None,
        label: str | None,
        timeline: int | None,
        *,
        copy: bool,
        take_over: bool,
        saved_ca: SavedCa | None = None,
    ) -> None:
        self._context = context
        self._repository = source
        self._to = to
        self._label = label
        self._copy = copy
        self._timeline = timeline
        self._take_over = take_over
        self._saved_ca = saved_ca
        self._continues_in_repository = not copy and kinds.AS_OF_OPTION not in source.options
        """Whether the new cluster writes to the repository. After --as-of its present contents may be damaged or foreign."""
        self._old_cluster = OldCluster(context, source)
        self._needs_old_cluster_gone = False
        # `choose` sets the plan and the former service, and `configure` sets the member.
        self._plan: origin.RestorePlan
        self._member: Member
        self._former_service: FormerService

    def choose(self, options: dict[str, Any], config_text: str | None) -> None:
        """Reads the repository, and puts the cluster's name and PostgreSQL's version from there into setup's `options`.

        `config_text` is the agent's configuration, if an earlier run has written one.
        """
        context = self._context
        is_first_run = not config_text
        if config_text:
            if not configuration.section(config_text, "bootstrap").get(origin.BOOTSTRAP_METHOD):
                raise ConfigError("this host has a cluster already", hint="To restore that one, use `pgctl recover`.")
            self._require_same_choices(config_text)
        self._plan = choose_restore(context, self._repository, self._to, self._label, self._timeline)
        plan = self._plan
        overrides = {"synchronous_mode": False} if options["asynchronous"] else {}
        self._former_service = FormerService(
            context, plan.sealed_service, self._repository.passphrase, overrides, copy=self._copy
        )
        self._former_service.choose_ca(self._saved_ca)
        self._set_version_and_name(options, is_first_run=is_first_run)
        self._needs_old_cluster_gone = is_first_run and not self._copy and not self._take_over
        if self._needs_old_cluster_gone:
            _require_old_cluster_gone(context, self._old_cluster)
        if self._continues_in_repository:
            context.print_message("The new cluster continues in this repository.")
        if is_first_run and host.free_space(options["data_dir"]) < plan.stored_backup.backup.size:
            raise ConfigError(
                f"the backup does not fit into {options['data_dir']}", hint="Name another disk with --data-dir."
            )

    def _set_version_and_name(self, options: dict[str, Any], *, is_first_run: bool) -> None:
        """Puts the backup's PostgreSQL version and its cluster's name into setup's `options`. Raises UsageError."""
        major = self._plan.contents.archive.major
        if options["version"] not in (None, major):
            raise UsageError(f"the backup is of PostgreSQL {major}", hint="Leave out --version; `pgctl upgrade` changes it.")
        if is_first_run:
            options["version"] = major
        # Without --cluster the new cluster gets the old one's name.
        if click.get_current_context().get_parameter_source("scope") is click.core.ParameterSource.DEFAULT:
            options["scope"] = self._plan.stored_backup.annotations.get("cluster") or options["scope"]

    def _require_same_choices(self, config_text: str) -> None:
        """Raises UsageError if an earlier run began this restore with other values of --copy and --as-of."""
        was_copy, continued_in_repository = _earlier_choices(config_text)
        if (was_copy, continued_in_repository) == (self._copy, self._continues_in_repository):
            return
        if was_copy:
            how = "as a copy"
        elif continued_in_repository:
            how = "without --copy and --as-of"
        else:
            how = "with --as-of, and no --copy"
        raise UsageError(f"this restore began {how}", hint="Continue it so, or start over after `pgctl leave`.")

    def proxies(self, options: ProxyOptions) -> ProxyOptions:
        return self._former_service.proxies(options)

    def check_again(self) -> None:
        if self._needs_old_cluster_gone:
            self._old_cluster.require_no_sign_of_life()

    def member(self, member: Member) -> Member:
        """Returns the member with the name of the backup's superuser, by which the agent has to log in."""
        name = str(self._plan.stored_backup.annotations.get("superuser") or member.superuser)
        rules = () if name == member.superuser else defaults.agent_rules(name)
        return member._replace(superuser=name, pg_hba=(*rules, *member.pg_hba))

    @property
    def _directory(self) -> Path:
        """The directory beside the data directory that holds pgBackRest's configuration and the repository's keys."""
        return Path(agent_files.BACKUP_KEYS.path(os.path.realpath(self._member.data_dir)))

    def configure(self, member: Member, text: str) -> str:
        """Returns the agent's configuration with the bootstrap method, the former service, and the repository."""
        self._member = member
        method = origin.bootstrap_method(self._plan, self._directory, Path(member.data_dir), copy=self._copy)
        text = yaml_edit.put(text, ("bootstrap", "method"), origin.BOOTSTRAP_METHOD)
        text = yaml_edit.put(text, _METHOD_PATH, method)
        text = self._former_service.configure(text)
        return _with_backups_enabled(text, self._repository.location) if self._continues_in_repository else text

    def steps(self, steps: Sequence[Step], *, shown: bool) -> tuple[Step, ...]:
        """Returns the steps of `setup`, after those that write the repository's files.

        If the agent runs already, an earlier run's restore has failed, perhaps with other options. So the agent is reloaded
        before the last step, which starts it. Steps that are only `shown` by a dry run hold no secret.
        """
        server = {"pg1-path": self._member.data_dir, "pg1-port": self._member.port}
        texts = repository.render_files(
            self._repository, self._directory, server, read_version=new_cluster.installed_version
        )
        all_steps: list[Step] = [Command(("mkdir", "-p", "-m", "700", str(self._directory)))]
        all_steps += [File(str(self._directory / name), "(secret)" if shown else text) for name, text in texts.items()]
        for step in steps[:-1]:
            all_steps += self._former_service.steps(step, shown=shown)
        return (*all_steps, systemctl("try-reload-or-restart", "pgctl-agent"), steps[-1])

    def finish(self) -> None:
        """Waits for the restore, gives the cluster its former settings, and removes the bootstrap method again."""
        context = self._context
        cluster = self._await_restore()
        text = host.required_text(hosts.LAYOUT.configuration)
        self._require_planned_data(cluster)
        report = self._former_service.finish(self._directory, text)
        if not self._continues_in_repository:
            shutil.rmtree(self._directory, ignore_errors=True)
        else:
            enable.update_state(context, cluster.scope, Ordinal.FIRST, self._with_claim_request)
        _remove_bootstrap_method(context, cluster, text)
        context.print_message(*report)
        if self._copy:  # print the agent's report of the subscriptions and scheduled jobs that it has switched off
            path = agent_files.SWITCHED_OFF.path(os.path.realpath(self._member.data_dir))
            context.print_message(*host.required_text(path).splitlines())
        elif not self._continues_in_repository:
            context.warn("the new cluster takes no backups yet: run `pgctl backup enable` with a new path and new keys")
        else:
            _await_ownership(context, cluster)
        if self._to is not None:
            self._require_valid_databases(self._to)

    def _require_valid_databases(self, to: datetime) -> None:
        """Raises PgctlError if the target lies within a DROP DATABASE. The cluster runs, as the others may be wanted."""
        login = session.agent_login(self._context, "postgres")
        outcome.check_primary(self._context, self._member)  # it waits until the server has loaded its last pg_hba.conf
        with session.Session.open_internal(self._member.address, self._member.port, login, "postgres") as connection:
            names = [str(name) for (name,) in connection.run(_INVALID_DATABASES).rows]
        if names:
            hint = "Start over after `pgctl leave --local`. If you do not need that, `pgctl token new` adds the next host."
            raise origin.invalid_databases_error(names, to, hint)

    def _require_planned_data(self, cluster: Cluster) -> None:
        """Raises PgctlError if the server has other data than planned, because an earlier run had other options."""
        receipt = host.text_of(str(self._directory / origin.RECEIPT_FILE))
        if mismatch := origin.describe_mismatch(self._plan, cluster.known_identifier, receipt):
            hint = "Repeat the command of the first run. Or set these data aside with `pgctl leave --local`, and start over."
            raise PgctlError("the server does not have the data that were asked for", detail=mismatch, hint=hint)

    def _with_claim_request(self, state: RepositoryState) -> RepositoryState:
        """Returns the state that has the new primary take the repository over, and take a backup.

        If an earlier run has made this cluster an owner, no take-over is requested. Another cluster may have taken the
        repository since, and a new request would count as the operator's decision to displace that cluster.
        """
        return state._replace(
            configuration=self._repository.digest,
            identifier=self._plan.newest_identifier,
            take_over=not state.owner,
            requested=INCREMENTAL,
        )

    def _await_restore(self) -> Cluster:
        """Waits for as long as the agent restores. Raises PgctlError when that fails, and OutcomeUnknown."""
        context = self._context
        cluster = hosts.read_new_cluster(context)
        runner = Runner(context, cluster)
        latest = runner.wait_until(lambda keys: None if keys.members else "the agent has not started", _GIVE_UP_AFTER)
        if not isinstance(latest, TimeUp):
            size = self._plan.stored_backup.backup.size
            latest = runner.wait(partial(_await_primary, size), Detail.KEYS, explained=latest.members)
        if isinstance(latest, TimeUp):
            raise OutcomeUnknown("the end of the restore was not seen", detail=latest.reason, hint=_RESTORE_HINT)
        return latest


def _await_primary(backup_size: int, seen: Observation) -> Wait | TimeUp | Cluster:
    """Returns the cluster once it has a primary. Raises PgctlError if the agent's restore has failed."""
    cluster = seen.keys
    if membership.is_leading(cluster.leader_member) and cluster.known_identifier:
        return cluster
    for explanation in seen.explanations.values():
        if explanation.failed_job:
            raise _restore_error(explanation.failed_job.progress)
        if explanation.job:
            # The job's own text is shown only once it is about the replay of WAL.
            progress = explanation.job.progress
            reason = progress if "WAL" in progress else f"the agent restores {show_bytes(backup_size)}"
            return seen.wait("restore", reason, _GIVE_UP_AFTER, is_at_work=True)
    return seen.wait("restore", "the agent reports neither a restore nor a primary", _GIVE_UP_AFTER)


def _with_backups_enabled(config_text: str, location: str) -> str:
    """Returns the agent's configuration with the settings that turn backups on among the cluster's initial settings."""
    section = ("bootstrap", "dcs", "postgresql")
    patch = repository.patch_to_enable(location, section={})
    # The parameters are added one by one, so that those already there stay.
    for name, value in json_values.fields(patch.pop("parameters", {})).items():
        config_text = yaml_edit.put(config_text, (*section, "parameters", name), value)
    for name, value in patch.items():
        config_text = yaml_edit.put(config_text, (*section, name), value)
    return config_text


def _remove_bootstrap_method(context: CommandContext, cluster: Cluster, config_text: str) -> None:
    """Removes the bootstrap method from the agent's configuration, and has the agent reload that.

    Otherwise the agent would restore this same backup if the data and the DCS were lost again.
    """

    def without_method(text: str) -> str:
        return yaml_edit.put(yaml_edit.put(text, _METHOD_PATH, None), ("bootstrap", "method"), None)

    hosts.run_steps(context, [edit_file(hosts.LAYOUT.configuration, config_text, without_method)])
    member_operations.send(context, cluster.members, core_operations.RELOAD, None)


def _await_ownership(context: CommandContext, cluster: Cluster) -> None:
    """Waits until the new cluster has recorded itself in the repository. A failure must not hold up the service."""

    def why_not_owner(latest: Cluster) -> str | None:
        state = latest.backup.first
        is_owner = bool(state.owner and state.checked_at) and not state.take_over
        return state.repository_error or (None if is_owner else "its agent has not read the repository yet")

    if isinstance(time_up := Runner(context, cluster).wait_until(why_not_owner, _OWNED_WITHIN), TimeUp):
        context.warn(
            f"the new cluster was not seen to take over the repository: {time_up.reason}. Check `pgctl backup list`"
        )


def _earlier_choices(config_text: str) -> tuple[bool, bool]:
    """Returns whether the restore in the agent's configuration is a copy, and whether it continues in the repository."""
    bootstrap = configuration.section(config_text, "bootstrap")
    command = str(json_values.fields(bootstrap.get(origin.BOOTSTRAP_METHOD)).get("command"))
    section = json_values.fields(json_values.fields(bootstrap.get("dcs")).get("postgresql"))
    return agent_files.COPY_MARK.name in command, repository.SETTING in section


def _restore_error(detail: str) -> PgctlError:
    """Returns the error for a failed restore, with pgBackRest's own error if `detail` names the file with its output.

    The agent only names that file, because any reader of its API sees its message.
    """
    log_match = re.search(r'"(.*\.script\.log)"', detail)
    if log_match and (output := host.text_of(log_match[1])):
        detail = str(contents.error_from_output(output.splitlines()))
    return PgctlError("the restore failed", detail=detail, hint=_RESTORE_HINT)
