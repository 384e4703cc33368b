"""This module adds `--standby-of` to `pgctl setup`, which then creates a standby cluster.

The *source* is the host that the option names: a member of another pgctl cluster, or a plain PostgreSQL server. Each kind
has a subclass of `Origin`, whose methods `pgctl setup` calls as it proceeds.
"""

import getpass
import sys
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from typing import Any, TypeVar

import click

from pgctl.cli import options as common_options
from pgctl.cli import session
from pgctl.cli.context import CommandContext, local_user
from pgctl.cli.output import prompt
from pgctl.cli.procedures import member_operations
from pgctl.config import distribution, machine
from pgctl.config.sections import CtlSection
from pgctl.model.reports import partner
from pgctl.model.reports.partner import Report
from pgctl.model.settings import pair_setting
from pgctl.model.settings.pair_setting import Address, Pair
from pgctl.model.values import addresses, json_values
from pgctl.pair import networks, operations
from pgctl.pair.cli import pair_again, source_parameters
from pgctl.pair.operations import Admit
from pgctl.pair.rules import following
from pgctl.primitives.errors import ConfigError, OutcomeUnknown, PeerError, PgctlError, RequestRefused, UsageError
from pgctl.rest import schema
from pgctl.rest.calls import ApiCall
from pgctl.rest.client import MemberClient
from pgctl.setup.certificates import ca
from pgctl.setup.certificates.admission import Request
from pgctl.setup.cli import hosts
from pgctl.setup.cli.origin import Origin
from pgctl.setup.files import configuration, defaults, yaml_edit
from pgctl.setup.files.configuration import Member
from pgctl.setup.membership import contact, next_host
from pgctl.setup.rotation import passwords
from pgctl.setup.system import host
from pgctl.setup.system.steps import File

F = TypeVar("F", bound=Callable[..., Any])

_BOOTSTRAP_DCS = ("bootstrap", "dcs")
_ANSWER_WITHIN = 30.0
_NOT_BELOW_PRIMARY = (
    "max_connections",
    "max_worker_processes",
    "max_prepared_transactions",
    "max_locks_per_transaction",
    "max_wal_senders",
)
"""A standby does not start if one of these parameters is lower than on its primary."""


def options(command: F) -> F:
    """Adds the options that `take` reads."""
    for option in (
        click.option("--replication-password-file", metavar="PATH", help="Its password.  [default: ask]"),
        click.option("--replication-user", metavar="NAME", help="With --standby-of: a replication login of a plain server."),
        click.option("--token", metavar="TOKEN", help="With --standby-of: from `pgctl token new --standby-cluster`."),
        click.option("--standby-of", metavar="HOST[:PORT]", help="Make a standby cluster of that host's cluster or server."),
    ):
        command = option(command)
    return command


def take(context: CommandContext, setup_options: dict[str, Any]) -> Origin | None:
    """Removes the options of a standby cluster from `setup_options`, and returns the origin that they describe.

    Returns None without --standby-of. Raises UsageError.
    """
    source = setup_options.pop("standby_of")
    token = setup_options.pop("token")
    user = setup_options.pop("replication_user")
    password_file = setup_options.pop("replication_password_file")
    if source is None:
        if token or user or password_file:
            raise UsageError("options of a standby cluster were given without --standby-of", hint="Name the host to follow.")
        return None
    if bool(token) == bool(user):
        hint = "Use --token for a cluster of pgctl, and --replication-user for a plain PostgreSQL server."
        raise UsageError("--standby-of needs either --token or --replication-user", hint=hint)
    all_options = click.get_current_context().params
    excluded_options = {"adopt": "--adopt", "database": "--database", "version": "--version", "from_backup": "--from-backup"}
    if token:
        # A partner gets these settings from the primary cluster.
        excluded_options |= {"networks": "--network", "asynchronous": "--async", "fast_failover": "--fast-failover"}
    for name, option in excluded_options.items():
        if all_options.get(name):
            raise UsageError(f"{option} and --standby-of exclude each other", hint="The source decides that.")
    if token:
        return ClusterOrigin(context, source, next_host.read_token(token), dry_run=all_options["dry_run"])
    return PlainServerOrigin(context, source, user, _read_password(user, password_file), dry_run=all_options["dry_run"])


def _read_password(user: str, path: str | None) -> str:
    if path is not None:
        return common_options.read_file(path, limit=4096).rstrip("\r\n")
    if not prompt.is_interactive():
        raise UsageError(f"the password of {user} is needed", hint="Name a file with it: --replication-password-file PATH.")
    return getpass.getpass(f"The password of {user}: ", stream=sys.stderr)


def _major_version(server_version_num: int) -> int:
    return server_version_num // 10000


def _require_bin_dir(major: int) -> str:
    """Returns the directory with the binaries of that major version. Raises ConfigError if they are not installed."""
    for directory, installed in machine.versioned_directories().items():
        if installed == major:
            return directory
    install = distribution.read().install_command(f"postgresql-{major}")
    raise ConfigError(f"the source runs PostgreSQL {major}, which is not on this host", hint=install)


class _StandbyOrigin(Origin):
    """This is what both kinds of source share. `pgctl setup` calls these methods, among others, in this order:

    `choose`      checks that this host may become a standby cluster, and picks the source's major version
    `member`      asks the source, and keeps the answers in `_config_entries`; only a first run calls it
    `configure`   writes those entries into the agent's configuration file
    `finish`      waits until the new member streams
    """

    brings_data = True

    def __init__(self, context: CommandContext, source: str, *, dry_run: bool) -> None:
        self._context = context
        self._source = source
        self._dry_run = dry_run
        self._config_entries: dict[tuple[str, ...], object] = {}
        """The values for the agent's configuration file, by their paths of YAML keys."""
        self._earlier_config: str | None = None
        """The agent's configuration from an earlier run, if this host is a member already."""

    def choose(self, wanted: dict[str, Any], text: str | None) -> None:
        """Adds the source's major version to the options in `wanted`, if this is the first run on this host.

        `text` is the agent's configuration from an earlier run. Raises ConfigError if that is not a standby cluster's.
        """
        self._earlier_config = text
        if text and not self._is_standby_cluster(text):
            raise ConfigError("this host has a cluster already", hint="`pgctl leave` takes it out of that.")
        if self._dry_run:
            self._context.print_message(f"{self._source} is not asked, so what comes from there is missing below.")
        elif not text and (major := self._source_major()):
            _require_bin_dir(major)
            wanted["version"] = major

    def _source_major(self) -> int:
        """Asks for the source's version of PostgreSQL, and changes nothing. Returns 0 if it does not say."""
        raise NotImplementedError

    def _is_standby_cluster(self, text: str) -> bool:
        """Returns whether this host's existing cluster is a standby cluster. Raises PgctlError.

        An interrupted setup may not have reached the DCS. Then the section `bootstrap` of the configuration `text` decides.
        """
        hosts.use_file_of_agent(self._context)
        bootstrap_settings = json_values.fields(configuration.section(text, "bootstrap").get("dcs"))
        is_bootstrapped_as_standby = "standby_cluster" in bootstrap_settings
        try:
            cluster = self._context.read_cluster(event_history=False)
        except PgctlError:
            if is_bootstrapped_as_standby:
                return True
            raise
        return is_bootstrapped_as_standby if cluster.config is None else cluster.settings.standby_cluster is not None

    def configure(self, member: Member, text: str) -> str:
        for key_path, value in self._config_entries.items():
            text = yaml_edit.put(text, key_path, value)
        return text

    def finish(self) -> None:
        _, name = configuration.scope_and_name(host.required_text(hosts.LAYOUT.configuration))
        hosts.wait_until_up(self._context, name, must_stream=True)


class ClusterOrigin(_StandbyOrigin):
    """The source is another pgctl cluster. The new cluster becomes its partner, and gets its CA, passwords and settings."""

    def __init__(self, context: CommandContext, source: str, token: tuple[str, str], *, dry_run: bool) -> None:
        super().__init__(context, source, dry_run=dry_run)
        self._token = token

    def _source_major(self) -> int:
        contact.own_address(self._source)  # only to raise an error that says why the host cannot be reached
        return contact.ask_needs(self._source, self._token, hosts.LAYOUT, self._context.clock).major

    def member(self, member: Member) -> Member:
        """Pairs the new cluster with the source, and returns the member with binaries of the source's version.

        It also stores the source's CA on this host, and keeps the source's settings and passwords for `configure`.
        """
        if self._dry_run:
            return member
        source_config = self._fetch_certificates(member)
        if reason := passwords.in_file(source_config):
            hint = f"Until this host is set up, write the passwords into pgctl.yaml there. {hosts.CONTINUE}"
            raise RequestRefused(f"{self._source} cannot hand on its passwords, because {reason}", hint=hint)
        accounts = tuple(passwords.accounts(source_config))
        login = next((account for account in accounts if account.path == ("restapi", "authentication")), None)
        if login is None or any(account.previous for account in accounts):
            why = "has no restapi.authentication" if login is None else "is in the middle of `pgctl rotate passwords`"
            raise RequestRefused(f"{self._source} {why}", hint=f"Complete that there. {hosts.CONTINUE}")
        primary = self._ask_for_pair(member, login)
        pair = Pair(primary.pair_id, primary.cluster, leader=primary.leader, members=primary.members, proxy=primary.proxy)
        site_settings = {"pair": pair_setting.to_mapping(pair), "standby_cluster": following.leader_section(pair)}
        self._config_entries[_BOOTSTRAP_DCS] = following.with_shared_settings(site_settings, primary.settings or {})
        for account in accounts:
            self._config_entries[(*account.path, "username")] = account.username
            self._config_entries[(*account.path, "password")] = account.password
        self._context.print_message(f"{member.scope} is paired with {primary.cluster}, and has its settings and passwords.")
        return member._replace(bin_dir=_require_bin_dir(_major_version(primary.version)))

    def finish(self) -> None:
        if self._earlier_config:  # the cluster exists already, and may have to be paired again
            _, name = configuration.scope_and_name(self._earlier_config)
            hosts.wait_until_up(self._context, name)
            pair_again.run(self._context, self._source, self._token)
        else:
            super().finish()

    def _fetch_certificates(self, member: Member) -> str:
        """Presents the token, and stores the CA and this host's certificate. Returns the other host's configuration."""
        layout = hosts.LAYOUT
        clock = self._context.clock
        fingerprint, secret = self._token
        worker = host.Worker(layout, hosts.outlet(self._context))
        ca_certificate = contact.find_ca(self._source, fingerprint)
        worker.run([ca.request_certificate(layout, member.name), File(layout.ca_certificate, ca_certificate, 0o644)])
        signing_request = host.required_text(layout.request)
        request = Request(secret, member.name, member.address, signing_request, clock.wall(), also=host.own_addresses())
        request = request._replace(other_cluster=True)
        answer = contact.request_admission(self._source, request, layout.ca_certificate, clock, hosts.outlet(self._context))
        worker.run(
            [
                File(layout.ca_certificate, answer.authority, 0o644),
                File(layout.ca_key, answer.authority_key),
                File(layout.certificate, answer.certificate, 0o644),
            ]
        )
        return answer.configuration

    def _ask_for_pair(self, member: Member, login: passwords.Account) -> Report:
        """Has the primary cluster store its record of the pair, and returns its report.

        The pair's id comes from the token, so a second run finds the same pair again.
        """
        api_url = f"https://{addresses.join(member.address, configuration.REST_PORT)}{schema.STATUS}"
        address = Address(api_url, addresses.postgres_url(member.address, member.port, "postgres"))
        pair = Pair(pair_again.pair_id(self._token), member.scope, members={member.name: address})
        request = Admit(pair, networks.local_network(member.address))
        ctl = CtlSection(username=login.username, password=login.password, cacert=hosts.LAYOUT.ca_certificate, verify="ca")
        with closing(MemberClient(ctl, clock=self._context.clock, requester=local_user())) as client:
            client.admit_change = self._context.outbox.admit_call
            call = ApiCall.for_operation(pair_again.member_at(self._source), operations.ADMIT, request)
            (answer,) = client.call_all([call], budget=self._context.budget(_ANSWER_WITHIN))
        report = partner.read_report(answer.document)
        if report is None:
            failure = member_operations.read_answer(answer).failure
            if answer.leaves_outcome_open:
                raise OutcomeUnknown(f"{self._source} has not confirmed the pair", detail=str(failure))
            raise PeerError(f"{self._source} has not taken this standby cluster", detail=str(failure), hint=failure.hint)
        return report


class PlainServerOrigin(_StandbyOrigin):
    """The source is a plain server. Until its promotion, the new cluster has only that server's roles and passwords."""

    def __init__(self, context: CommandContext, source: str, user: str, password: str, *, dry_run: bool) -> None:
        super().__init__(context, source, dry_run=dry_run)
        host_and_port = addresses.split(source, 5432)
        if host_and_port is None:
            raise UsageError(f'"{source}" is not a host', hint="Name the server, such as 192.0.2.9 or old.example:5433.")
        if not user.replace("_", "").isalnum() or user == "postgres":
            hint = "Make one there: create role replicator login replication password '...'"
            raise UsageError(f'"{user}" cannot be the replication role of a cluster', hint=hint)
        self._host_and_port = host_and_port
        self._login = session.Login(user, password, options={"replication": "true"})

    def _source_major(self) -> int:
        # An error is ignored here, because `member` meets it again and explains it.
        with suppress(session.SqlError), session.Session(*self._host_and_port, self._login) as source:
            return _major_version(int(_show_parameter(source, "server_version_num")))
        return 0

    def member(self, member: Member) -> Member:
        """Creates a replication slot on the source, and returns the member with binaries and parameters that suit it."""
        if self._dry_run:
            return member
        slot = pair_setting.SLOT
        try:
            with session.Session(*self._host_and_port, self._login) as source:
                shown = source_parameters.read_shown(source, _ANSWER_WITHIN)
                major = _major_version(int(shown["server_version_num"]))
                bin_dir = _require_bin_dir(major)
                _create_slot(self._context, source, slot)
        except session.SqlError as error:
            hba_line = f"host replication {self._login.username} ADDRESS/32 md5"
            hint = f"Check the role's password, and that pg_hba.conf there has a line for each new host: {hba_line}"
            raise PgctlError(f"cannot replicate from {self._source}", detail=error.message, hint=hint) from error
        self._config_entries = self._entries_to_follow_source(slot)
        self._context.print_message(f"{self._source} keeps WAL for this cluster in the slot {slot}. Drop it if you give up.")
        copied = source_parameters.to_copy(shown, source_parameters.read_defaults(bin_dir, major))
        parameters = _merge_parameters(dict(member.parameters) | copied, shown)
        return member._replace(bin_dir=bin_dir, parameters=parameters, pg_hba=self._adapt_pg_hba(member.pg_hba))

    def _entries_to_follow_source(self, slot: str) -> dict[tuple[str, ...], object]:
        """Returns the entries of the agent's configuration file that make the new cluster stream from the source."""
        source_host, source_port = self._host_and_port
        role_path = ("postgresql", "authentication", "replication")
        return {
            (*role_path, "username"): self._login.username,
            (*role_path, "password"): self._login.password,
            (*_BOOTSTRAP_DCS, "standby_cluster"): {
                "host": source_host,
                "port": source_port,
                "primary_slot_name": slot,
                "own_configuration": True,
            },
            (*_BOOTSTRAP_DCS, "postgresql", "use_unix_socket"): True,
        }

    def finish(self) -> None:
        """Also checks that the cluster follows this source, because a later run keeps the source of the first run."""
        super().finish()
        remote_primary = self._context.read_cluster(event_history=False).settings.standby_cluster
        if remote_primary is None or (remote_primary.host, remote_primary.port or 5432) != self._host_and_port:
            hint = "`pgctl show-config` has its source in standby_cluster. To start over, run `pgctl leave` first."
            raise RequestRefused(f"this host has a cluster already, which does not follow {self._source}", hint=hint)

    def _adapt_pg_hba(self, lines: tuple[str, ...]) -> tuple[str, ...]:
        """Returns the default pg_hba.conf lines, adapted to the roles of a plain server.

        The agents' lines name the given replication role. Every role is admitted to every database, because their names
        need not match there. The method is md5, which uses SCRAM if the role has a SCRAM password.
        """
        agent_lines = defaults.agent_rules("postgres")
        renamed = (line.replace("replicator", str(self._login.username)) if line in agent_lines else line for line in lines)
        return tuple(line.replace("sameuser", "all").replace("scram-sha-256", "md5") for line in renamed)


def _show_parameter(source: session.Session, name: str) -> str:
    return str(source.run(f"SHOW {name}", _ANSWER_WITHIN).rows[0][0])


def _create_slot(context: CommandContext, source: session.Session, slot: str) -> None:
    try:
        source.run_change(
            context.outbox, f"CREATE_REPLICATION_SLOT {slot} PHYSICAL RESERVE_WAL", context.budget(_ANSWER_WITHIN)
        )
    except session.SqlError as error:
        if error.detail != "SQLSTATE 42710":  # duplicate_object: an earlier run has created it
            raise


def _merge_parameters(own_parameters: Mapping[str, str], shown: Mapping[str, str]) -> tuple[tuple[str, str], ...]:
    """Returns the new cluster's parameters. A standby does not start with lower limits than its primary's."""
    limits = {name: str(max(int(shown[name]), int(own_parameters.get(name, 0)))) for name in _NOT_BELOW_PRIMARY}
    return tuple({**own_parameters, **limits}.items())
