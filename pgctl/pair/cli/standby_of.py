"""What `--standby-of` adds to `pgctl setup`: the new cluster follows another cluster, or a plain PostgreSQL server."""

import getpass
import sys
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from typing import Any, TypeVar

import click

from pgctl.cli import options as common_options
from pgctl.cli import session
from pgctl.cli.context import CommandContext, local_user
from pgctl.cli.operations import member_operations
from pgctl.cli.output import prompt
from pgctl.config import distribution, machine
from pgctl.config.sections import CtlSection
from pgctl.model.reports import partner
from pgctl.model.reports.partner import Report
from pgctl.model.settings import pair_setting
from pgctl.model.settings.pair_setting import Address, Pair
from pgctl.model.values import addresses, json_values
from pgctl.pair import networks, operations
from pgctl.pair.cli import pair_again
from pgctl.pair.operations import Admit
from pgctl.pair.rules import following
from pgctl.primitives.errors import ConfigError, PeerError, PgctlError, RequestRefused, UsageError
from pgctl.rest import schema
from pgctl.rest.client import ApiCall, MemberClient
from pgctl.setup import ca, configuration, contact, defaults, host, next_host, yaml_edit
from pgctl.setup.admission import Request
from pgctl.setup.cli import hosts
from pgctl.setup.cli.origin import Origin
from pgctl.setup.configuration import Member
from pgctl.setup.rotation import passwords
from pgctl.setup.steps import File

F = TypeVar("F", bound=Callable[..., Any])

_DCS = ("bootstrap", "dcs")
_ANSWER_WITHIN = 30.0
_NOT_BELOW_PRIMARY = (
    "max_connections",
    "max_worker_processes",
    "max_prepared_transactions",
    "max_locks_per_transaction",
    "max_wal_senders",
)
_OF_THE_DATA = ("TimeZone", "DateStyle", "default_text_search_config")
"""Parameters that change what applications read, and that a replication login may see."""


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


def take(context: CommandContext, wanted: dict[str, Any]) -> Origin | None:
    """Removes its options from those of the command. Returns None if they are not given. Raises UsageError."""
    source = wanted.pop("standby_of")
    token = wanted.pop("token")
    user = wanted.pop("replication_user")
    password_file = wanted.pop("replication_password_file")
    if source is None:
        if token or user or password_file:
            raise UsageError("options of a standby cluster were given without --standby-of", hint="Name the host to follow.")
        return None
    if bool(token) == bool(user):
        hint = "Use --token for a cluster of pgctl, and --replication-user for a plain PostgreSQL server."
        raise UsageError("--standby-of needs either --token or --replication-user", hint=hint)
    given = click.get_current_context().params
    unfit = {"adopt": "--adopt", "database": "--database", "version": "--version", "from_backup": "--from-backup"}
    if token:
        unfit |= {"networks": "--network", "asynchronous": "--async", "fast_failover": "--fast-failover"}
    for name, option in unfit.items():
        if given.get(name):
            raise UsageError(f"{option} and --standby-of exclude each other", hint="The source decides that.")
    if token:
        return OfCluster(context, source, next_host.read_token(token), dry_run=given["dry_run"])
    return OfServer(context, source, user, _read_password(user, password_file), dry_run=given["dry_run"])


def _read_password(user: str, path: str | None) -> str:
    if path is not None:
        return common_options.read_file(path, limit=4096).rstrip("\r\n")
    if not prompt.is_interactive():
        raise UsageError(f"the password of {user} is needed", hint="Name a file with it: --replication-password-file PATH.")
    return getpass.getpass(f"The password of {user}: ", stream=sys.stderr)


def _bin_dir(version: int) -> str:
    """Returns the binaries for a source of that server_version_num. Raises ConfigError if they are not installed."""
    major = version // 10000
    for directory, installed in machine.versioned_directories().items():
        if installed == major:
            return directory
    install = distribution.read().install_command(f"postgresql-{major}")
    raise ConfigError(f"the source runs PostgreSQL {major}, which is not on this host", hint=install)


class _Standby(Origin):
    """Both kinds ask their source in `member`, which only a first run calls, and note the answers for `configure`."""

    brings_data = True

    def __init__(self, context: CommandContext, source: str, *, dry_run: bool) -> None:
        self._context = context
        self._source = source
        self._dry_run = dry_run
        self._entries: dict[tuple[str, ...], object] = {}
        """What goes into the agent's file, by its place."""
        self._earlier_file: str | None = None

    def choose(self, wanted: dict[str, Any], text: str | None) -> None:
        self._earlier_file = text
        if text and not self._is_standby_cluster(text):
            raise ConfigError("this host has a cluster already", hint="`pgctl leave` takes it out of that.")
        if self._dry_run:
            self._context.print_message(f"{self._source} is not asked, so what comes from there is missing below.")
        elif not text and (major := self._source_major()):
            _bin_dir(major * 10000)
            wanted["version"] = major

    def _source_major(self) -> int:
        """Asks for the source's version of PostgreSQL, and changes nothing. Returns 0 if it does not say."""
        raise NotImplementedError

    def _is_standby_cluster(self, text: str) -> bool:
        """Returns what this host's cluster is now, or else what an interrupted run was to make. Raises PgctlError."""
        hosts.use_file_of_agent(self._context)
        began_as_one = "standby_cluster" in json_values.fields(configuration.section(text, "bootstrap").get("dcs"))
        try:
            cluster = self._context.read_cluster(event_history=False)
        except PgctlError:
            if began_as_one:
                return True
            raise
        return began_as_one if cluster.config is None else cluster.settings.standby_cluster is not None

    def configure(self, member: Member, text: str) -> str:
        for place, value in self._entries.items():
            text = yaml_edit.put(text, place, value)
        return text

    def finish(self) -> None:
        _, name = configuration.scope_and_name(host.required_text(hosts.LAYOUT.configuration))
        hosts.wait_until_up(self._context, name, must_stream=True)


class OfCluster(_Standby):
    """The standby cluster of a pair. It gets the primary cluster's CA, passwords and settings."""

    def __init__(self, context: CommandContext, source: str, token: tuple[str, str], *, dry_run: bool) -> None:
        super().__init__(context, source, dry_run=dry_run)
        self._token = token

    def _source_major(self) -> int:
        contact.own_address(self._source)  # which says why the host cannot be reached
        needs = contact.ask_needs(self._source, self._token, hosts.LAYOUT, self._context.clock)
        return needs.major if needs else 0

    def member(self, member: Member) -> Member:
        if self._dry_run:
            return member
        theirs = self._take_files(member)
        accounts = tuple(passwords.accounts(theirs))
        login = next((each for each in accounts if each.path == ("restapi", "authentication")), None)
        if login is None or any(each.previous for each in accounts):
            why = "has no restapi.authentication" if login is None else "is in the middle of `pgctl rotate passwords`"
            raise RequestRefused(f"{self._source} {why}", hint=f"Complete that there. {hosts.CONTINUE}")
        primary = self._ask_for_pair(member, login)
        pair = Pair(primary.pair_id, primary.cluster, leader=primary.leader, members=primary.members, proxy=primary.proxy)
        own = {"pair": pair_setting.to_mapping(pair), "standby_cluster": following.leader_section(pair)}
        self._entries[_DCS] = following.with_shared_settings(own, primary.settings or {})
        for account in accounts:
            self._entries[(*account.path, "username")] = account.username
            self._entries[(*account.path, "password")] = account.password
        self._context.print_message(f"{member.scope} is paired with {primary.cluster}, and has its settings and passwords.")
        return member._replace(bin_dir=_bin_dir(primary.version))

    def finish(self) -> None:
        if self._earlier_file:
            hosts.wait_until_up(self._context, configuration.scope_and_name(self._earlier_file)[1])
            pair_again.run(self._context, self._source, self._token)
        else:
            super().finish()

    def _take_files(self, member: Member) -> str:
        """Presents the token, and stores the CA and this host's certificate. Returns the other host's configuration."""
        layout = hosts.LAYOUT
        clock = self._context.clock
        fingerprint, secret = self._token
        worker = host.Worker(layout)
        anchor = contact.find_ca(self._source, fingerprint)
        worker.run([ca.request_certificate(layout, member.name), File(layout.ca_certificate, anchor, 0o644)])
        asked = host.required_text(layout.request)
        request = Request(secret, member.name, member.address, asked, clock.wall(), also=host.own_addresses())
        request = request._replace(other_cluster=True)
        answer = contact.request_admission(self._source, request, layout.ca_certificate, clock)
        worker.run(
            [
                File(layout.ca_certificate, answer.authority, 0o644),
                File(layout.ca_key, answer.authority_key),
                File(layout.certificate, answer.certificate, 0o644),
            ]
        )
        return answer.configuration

    def _ask_for_pair(self, member: Member, login: passwords.Account) -> Report:
        """Has the primary cluster store its half of the pair. The token names the pair, so a second run finds it again."""
        api_url = f"https://{addresses.join(member.address, configuration.REST_PORT)}{schema.STATUS}"
        address = Address(api_url, addresses.postgres_url(member.address, member.port, "postgres"))
        pair = Pair(pair_again.pair_id(self._token), member.scope, members={member.name: address})
        request = Admit(pair, networks.of_address(member.address))
        ctl = CtlSection(username=login.username, password=login.password, cacert=hosts.LAYOUT.ca_certificate, verify="ca")
        with closing(MemberClient(ctl, clock=self._context.clock, requester=local_user())) as client:
            call = ApiCall.of(pair_again.member_at(self._source), operations.ADMIT, request)
            (answer,) = client.call_all([call], budget=self._context.budget(_ANSWER_WITHIN))
        report = partner.read_report(answer.document)
        if report is None:
            failure = member_operations.read_answer(answer).failure
            raise PeerError(f"{self._source} has not taken this standby cluster", detail=str(failure), hint=failure.hint)
        return report


class OfServer(_Standby):
    """A cluster that follows a plain server. Until its promotion it has that server's roles, and only their passwords."""

    def __init__(self, context: CommandContext, source: str, user: str, password: str, *, dry_run: bool) -> None:
        super().__init__(context, source, dry_run=dry_run)
        place = addresses.split(source, 5432)
        if place is None:
            raise UsageError(f'"{source}" is not a host', hint="Name the server, such as 192.0.2.9 or old.example:5433.")
        if not user.replace("_", "").isalnum() or user == "postgres":
            hint = "Make one there: create role replicator login replication password '...'"
            raise UsageError(f'"{user}" cannot be the replication role of a cluster', hint=hint)
        self._place = place
        self._login = session.Login(user, password, options={"replication": "true"})

    def _source_major(self) -> int:
        with suppress(session.SqlError), session.Session(*self._place, self._login) as source:  # `member` explains an error
            return int(str(source.run("SHOW server_version_num", _ANSWER_WITHIN).rows[0][0])) // 10000
        return 0

    def member(self, member: Member) -> Member:
        if self._dry_run:
            return member
        slot = pair_setting.SLOT
        try:
            with session.Session(*self._place, self._login) as source:
                names = ("server_version_num", *_NOT_BELOW_PRIMARY, *_OF_THE_DATA)
                shown = {name: str(source.run(f"SHOW {name}", _ANSWER_WITHIN).rows[0][0]) for name in names}
                bin_dir = _bin_dir(int(shown.pop("server_version_num")))
                _create_slot(source, slot)
        except session.SqlError as error:
            hba_line = f"host replication {self._login.username} ADDRESS/32 md5"
            hint = f"Check the role's password, and that pg_hba.conf there has a line for each new host: {hba_line}"
            raise PgctlError(f"cannot replicate from {self._source}", detail=error.message, hint=hint) from error
        role = ("postgresql", "authentication", "replication")
        self._entries = {
            (*role, "username"): self._login.username,
            (*role, "password"): self._login.password,
            (*_DCS, "standby_cluster"): {
                "host": self._place[0],
                "port": self._place[1],
                "primary_slot_name": slot,
                "own_configuration": True,
            },
            (*_DCS, "postgresql", "use_unix_socket"): True,
        }
        self._context.print_message(f"{self._source} keeps WAL for this cluster in the slot {slot}. Drop it if you give up.")
        parameters = _parameters(dict(member.parameters), shown)
        return member._replace(bin_dir=bin_dir, parameters=parameters, pg_hba=self._pg_hba(member.pg_hba))

    def finish(self) -> None:
        """A later run keeps the source of the first one, so it must not report success for another."""
        super().finish()
        followed = self._context.read_cluster(event_history=False).settings.standby_cluster
        if followed is None or (followed.host, followed.port or 5432) != self._place:
            hint = "`pgctl show-config` has its source in standby_cluster. To start over, run `pgctl leave` first."
            raise RequestRefused(f"this host has a cluster already, which does not follow {self._source}", hint=hint)

    def _pg_hba(self, lines: tuple[str, ...]) -> tuple[str, ...]:
        """Admits each role to each database, as names need not match here. With md5, SCRAM is used where a role has it."""
        own = defaults.agent_rules("postgres")
        renamed = (line.replace("replicator", str(self._login.username)) if line in own else line for line in lines)
        return tuple(line.replace("sameuser", "all").replace("scram-sha-256", "md5") for line in renamed)


def _create_slot(source: session.Session, slot: str) -> None:
    try:
        source.run(f"CREATE_REPLICATION_SLOT {slot} PHYSICAL RESERVE_WAL", _ANSWER_WITHIN)
    except session.SqlError as error:
        if error.detail != "SQLSTATE 42710":  # an earlier run has created it
            raise


def _parameters(own: Mapping[str, str], source: Mapping[str, str]) -> tuple[tuple[str, str], ...]:
    """Returns the new cluster's parameters. A standby does not start with lower limits than its primary's."""
    limits = {name: str(max(int(source[name]), int(own.get(name, 0)))) for name in _NOT_BELOW_PRIMARY}
    return tuple({**own, **source, **limits}.items())
