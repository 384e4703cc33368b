"""The state of one run of the command line: its options, configuration, DCS connections, deadline and output.

The configuration and the DCS connections are opened on first use, and closed at the end of the run.

A cluster's *scope* is its name in the DCS, and the *namespace* holds the keys of all clusters. A *store* is a connection to
the DCS. A *budget* is the time that one request may take. An *access file* is the configuration of a user who may not
connect to the DCS. The agents then *relay* its keys to that user (`relayed_store`).
"""

import math
import pwd
import socket
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from datetime import UTC, datetime
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, NamedTuple, TextIO

from pgctl.cli.changes.outbox import Outbox
from pgctl.cli.output import formats, messages
from pgctl.cli.output.formats import CommandOutput, Format
from pgctl.config import load, privileges
from pgctl.config.layout import Layout
from pgctl.config.sections import CtlConfiguration, StoreSection
from pgctl.dcs import cluster_store, factory, namespace
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.dcs.store import Store
from pgctl.model.overview import acting_leader, pictures
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.clock import Clock, SystemClock
from pgctl.primitives.errors import ConfigError, ExitCode, PgctlError, RequestRefused, StoreUnreachable
from pgctl.primitives.spelling import did_you_mean
from pgctl.primitives.units import Instant, Seconds

if TYPE_CHECKING:
    from pgctl.cli.relayed_store import RelayedStore
    from pgctl.rest.client import MemberClient

DEFAULT_TIMEOUT = Seconds(10.0)
"""The time limit for the DCS and for short answers of members, unless --timeout is given."""
_SHORTEST_ATTEMPT_S = 0.05
_SHORTEST_READING_S = 1.0


class GlobalOptions(NamedTuple):
    """These are the options that stand before the command's name."""

    config_file: str | None = None
    dcs_url: str | None = None
    insecure: bool | None = None
    timeout: Seconds | None = None
    is_for_this_host: bool | None = None
    """Whether the command itself has set `config_file` to the file of this host's agent. No option sets this field."""


class NoSuchCluster(PgctlError):
    """Nothing is stored under this name."""


class _StoreChanged(Exception):
    """The callback of a watch raises this to end the watch before its time is up."""


class CommandContext:
    """This is what every command is given: one run's options, and its access to the DCS, the members and the output."""

    quiet: bool = False
    """Whether progress messages are suppressed. That is for cron, which mails all output."""
    show_value: Callable[[object], str] | None = None
    """If a subclass sets this function, `pgctl query` formats each value of its result with it."""
    is_report: bool = False
    """Whether the command shows what it has learned by --timeout. Any other must not decide by half a reading."""
    is_change: bool = False
    """Whether the command is one that changes something, even if this run does not."""
    is_patronictl: bool = False
    """Whether the program was called as `patronictl`. Tables, questions and checks are then as its scripts expect."""
    dsn_lists_all_servers: bool = True
    """Whether `dsn -r any` names every server, for libpq to try them in turn."""

    def __init__(self, clock: Clock | None = None) -> None:
        self.clock = clock or SystemClock()
        self.options = GlobalOptions()
        self.output_format = Format.PRETTY
        self.outbox = Outbox(self.seconds_until_timeout)
        self.output_error: OSError | None = None
        """Why output was lost, if the command has gone on without it."""
        self.result_fields: dict[str, object] = {}
        """What the command has reported on its way, such as a new password, for its document in JSON or YAML."""
        self.has_printed_result = False
        self.excluded_patterns: tuple[str, ...] = ()
        """The patterns of --exclude, which name the clusters that a command for several clusters leaves out."""
        self.relayed_store: RelayedStore | None = None
        """If an access file is in use, this is the store that was last opened to read the DCS through the agents."""
        self._needs_output = False
        self._progress_by_member: dict[str, str] = {}
        self._started_at = self.clock.now()
        self._configuration: CtlConfiguration | None = None
        self._stores: dict[str, ClusterStore] = {}

    def configure(self, parameters: Mapping[str, Any]) -> None:
        """Takes the global options as click parsed them."""
        self.options = GlobalOptions._make(parameters.get(name) for name in GlobalOptions._fields)

    def complete_parameters(self, command: str, parameters: Mapping[str, Any]) -> Mapping[str, Any]:
        """Returns the parameters that a command runs with. A subclass may ask for missing ones."""
        return parameters

    # --- time ---------------------------------------------------------------------------------------------------------

    def utc_time(self) -> datetime:
        return datetime.fromtimestamp(self.clock.wall(), UTC)

    def local_time(self) -> datetime:
        """Returns the current time in this host's time zone."""
        return self.utc_time().astimezone()

    def deadline(self, timeout: float = DEFAULT_TIMEOUT) -> Instant:
        """Returns when to give up: --timeout after the start of the program, else `timeout` from now."""
        if self.options.timeout is not None:
            return Instant(self._started_at + self.options.timeout)
        return Instant(self.clock.now() + timeout)

    def seconds_until_timeout(self) -> float:
        """Returns the seconds until --timeout expires, which is infinity without that option."""
        return math.inf if self.options.timeout is None else self.deadline() - self.clock.now()

    def time_left(self, deadline: Instant, longest: float = DEFAULT_TIMEOUT) -> Seconds:
        """Returns the seconds until `deadline`, at most `longest`. Even after the deadline it allows one short attempt."""
        return Seconds(max(_SHORTEST_ATTEMPT_S, min(longest, deadline - self.clock.now())))

    def budget(self, timeout: float = DEFAULT_TIMEOUT) -> Seconds:
        """Returns the seconds that one request may take: `timeout`, or less if --timeout ends sooner."""
        return self.time_left(self.deadline(timeout), timeout)

    # --- members ------------------------------------------------------------------------------------------------------

    @cached_property
    def client(self) -> "MemberClient":
        """The client of the members' REST APIs. Raises ConfigError when a certificate cannot be used."""
        client = self._open_client()
        client.admit_change = self.outbox.admit_call
        client.time_limit = self.deadline(math.inf)
        client.accepts_partial_results = self.is_report
        client.waits_once = True
        return client

    def require_whole_readings(self) -> None:
        """Has a reading that --timeout cuts short raise TimeIsUp from now on, also in a report."""
        self.is_report = False
        if "client" in vars(self):  # `cached_property` puts it there on its first use
            self.client.accepts_partial_results = False

    def _open_client(self) -> "MemberClient":
        from pgctl.rest.client import MemberClient  # noqa: PLC0415 - so `list` starts faster

        return MemberClient(self.configuration().ctl, clock=self.clock, requester=local_user())

    # --- the DCS ----------------------------------------------------------------------------------------------------

    def configuration(self) -> CtlConfiguration:
        """Returns the configuration, which is read on the first call. Raises ConfigError."""
        if self._configuration is None:
            options = self.options
            if options.is_for_this_host and options.config_file:
                self._configuration = load.load_agent_file(options.config_file, insecure=bool(options.insecure))
            else:
                self._configuration = load.load_ctl(options.config_file, options.dcs_url, insecure=bool(options.insecure))
        return self._configuration

    def scope(self, name: str | None) -> str:
        """Returns `name`, else the name of the configured cluster. Raises ConfigError when there is neither."""
        scope = name or self.configuration().scope
        if not scope:
            self._raise_if_unconfigured()  # a missing or unreadable file is the more precise explanation
            raise ConfigError("no cluster is named", hint="Name it after the command, or set `scope` in the configuration.")
        return scope

    def store(self, scope: str) -> ClusterStore:
        """Returns the store for one cluster's keys, which is opened on the first call. Raises ConfigError."""
        if scope not in self._stores:
            store = self._open_store(scope)
            store.send_write = self.outbox.write_key
            self._stores[scope] = ClusterStore(store, scope, author=local_user)
        return self._stores[scope]

    def _open_store(self, scope: str) -> Store:
        if not self.configuration().is_relayed:
            return factory.open_store(self._require_store_section()._replace(scope=scope), self.clock)
        from pgctl.cli.relayed_store import RelayedStore  # noqa: PLC0415 - slow, as it imports the REST client

        self.relayed_store = RelayedStore(self.configuration().ctl.agents, scope, self.client, self.clock)
        return self.relayed_store

    def require_dcs(self) -> None:
        """Raises RequestRefused if an access file is in use, for commands that need the DCS itself."""
        if self.configuration().is_relayed:
            raise RequestRefused(
                "this command does not work with an access file",
                detail=f"the configuration is from {self.configuration().source}",
                hint="Run it on a member.",
            )

    def _raise_if_unconfigured(self) -> None:
        """Raises ConfigError if there is no configuration at all, or none that this user may read."""
        is_from_file = self.configuration().source not in ("", "environment")
        if is_from_file:
            return
        if unreadable := load.unreadable_defaults():
            raise ConfigError(
                f"you may not read {unreadable[0]}",
                hint="Use `sudo pgctl ...`, or your own file: `sudo pgctl access new NAME > ~/.config/pgctl/pgctl.yaml`",
            )
        if self.configuration().store is None and len(member_files := load.patroni_units()) > 1:
            raise ConfigError(
                "this host has several members", hint=f"Name the file of one with -c: {', '.join(member_files)}."
            )
        if self.configuration().store is None:
            raise ConfigError(
                "there is no configuration on this host",
                detail=f"no DCS is configured, and there is none of {', '.join(load.CTL_DEFAULTS)}",
                hint="Name a configuration file with -c, or the DCS with -d. `pgctl access new NAME` on a member writes a "
                "file for this host, and `pgctl setup` makes a new cluster.",
            )

    def _require_store_section(self) -> StoreSection:
        section = self.configuration().store
        if section is None:
            self._raise_if_unconfigured()  # a missing or unreadable file is the more precise explanation
            raise ConfigError(
                "no DCS is configured",
                hint="Name a configuration file with -c, or the DCS with -d.",
            )
        return section

    @property
    def own_etcd(self) -> Mapping[str, object] | None:
        """The DCS's options if it is the etcd that `pgctl setup` runs on the cluster's hosts, else None."""
        section = self.configuration().store
        if section is None or section.kind != "etcd3":
            return None
        uses_cluster_ca = section.options.get("cacert") == Layout().ca_certificate
        return section.options if uses_cluster_ca else None

    def read_cluster(self, name: str | None = None, *, event_history: bool = True, streams: bool = True) -> Cluster:
        """Reads the cluster: who leads, and which standbys stream. Raises ConfigError, StoreUnreachable, NoSuchCluster.

        Some versions of the agent do not write into a standby's key whether it streams. If the caller needs `streams`,
        the members that it may stream from are asked then: the leader, and the member in its tag `replicatefrom`.
        """
        cluster = self.with_acting_leader(self.read_keys(name, event_history=event_history))
        upstream_names = {member.tags.replicatefrom for member in cluster.members if membership.omits_stream(member)}
        if not upstream_names or not streams:
            return cluster
        members_to_ask = [
            member for member in cluster.members if member.name in upstream_names or member.name == cluster.leader_name
        ]
        statuses = self.client.status(members_to_ask, budget=self.budget(1.0))
        return pictures.draw(cluster, statuses).cluster  # a picture merges the members' answers into the keys

    def with_acting_leader(self, cluster: Cluster) -> Cluster:
        """Adds a leader that continues without the DCS. Members are asked only if nobody holds the leader lock."""
        if candidates := membership.possible_failsafe_leaders(cluster):
            with suppress(ConfigError):  # this user cannot call the members at all
                return acting_leader.add(cluster, self.client.status(candidates, budget=self.budget(2.0)))
        return cluster

    def read_keys(self, name: str | None = None, *, event_history: bool = True) -> Cluster:
        """Reads the cluster called `name`, else the configured one, from the DCS alone. `event_history` includes its events.

        Raises ConfigError, StoreUnreachable, and NoSuchCluster when nothing is stored under that name.
        """
        scope = self.scope(name)
        # A reading for which --timeout leaves next to no time would call a sound DCS unreachable.
        budget = Seconds(max(self.budget(), min(_SHORTEST_READING_S, self.options.timeout or 0.0)))
        cluster = self.store(scope).read(budget=budget, event_history=event_history)
        # Each key that was read has a revision, so a cluster without revisions has no keys.
        if not cluster.revisions:
            raise self._no_such_cluster_error(scope)
        return cluster

    def with_alarms(self, cluster: Cluster) -> Cluster:
        """Returns the cluster with the DCS's alarms, which say why the DCS refuses writes, if it does."""
        return self.store(cluster.scope).with_alarms(cluster, budget=self.budget(2.0))

    def read_all_clusters(self) -> tuple[Cluster, ...]:
        """Reads all clusters of the namespace, sorted by name. Raises ConfigError, StoreUnreachable, NoSuchCluster."""
        with self.open_namespace() as store:
            clusters = cluster_store.read_clusters(store, budget=self.budget(), warn=self.warn)
        if not clusters:
            raise NoSuchCluster("no cluster was found", hint=namespace.explain_empty(self.configuration().store))
        return clusters

    def cluster_names(self, budget: Seconds) -> tuple[str, ...]:
        """Reads the names of all clusters in the namespace. Raises StoreUnreachable, ConfigError."""
        with self.open_namespace() as store:
            return tuple(sorted(namespace.split(store.snapshot(budget=budget).items)))

    def open_namespace(self) -> closing[Store]:
        """Opens the DCS for the keys of all clusters. Raises ConfigError."""
        return closing(self._open_store(""))  # the empty scope stands for the whole namespace

    def _no_such_cluster_error(self, scope: str) -> NoSuchCluster:
        """Returns the error for a name under which nothing is stored. Its hint says what the user may have meant."""
        configured_scope = self.configuration().scope
        message = f'there is no cluster "{scope}" in the DCS'
        try:
            known_scopes = self.cluster_names(self.budget())
            is_member = (
                configured_scope in known_scopes
                and self.store(configured_scope).read(budget=self.budget()).member(scope) is not None
            )
        except PgctlError:  # so nothing is known of the other clusters
            return NoSuchCluster(message, hint="Check its name, and `namespace` in the configuration.")
        if is_member:
            hint = f"{scope} is a member of {configured_scope}; the first word after the command is a cluster."
        elif known_scopes:
            hint = did_you_mean(scope, known_scopes) or f"Known clusters: {', '.join(known_scopes)}."
        else:
            hint = namespace.explain_empty(self.configuration().store)
        return NoSuchCluster(message, hint=hint)

    def wait_for_change(self, cluster: Cluster, longest: float, *, key: str | None = None) -> bool:
        """Waits at most `longest` seconds for a change since `cluster` was read. Returns whether there was one.

        With `key`, a change that is known to concern only other keys does not count.
        """
        store = self.store(cluster.scope)
        try:
            store.watch(store.revision, partial(_end_watch_if_key_changed, key), budget=Seconds(longest))
        except _StoreChanged:
            return True
        except StoreUnreachable:  # the sleep keeps a caller's loop from spinning during an outage
            self.clock.sleep(Seconds(min(longest, 1.0)))
        return False

    # --- output -------------------------------------------------------------------------------------------------------

    @property
    def message_stream(self) -> TextIO:
        """Where progress and explanations go: to stdout in the pretty format, else to stderr."""
        return sys.stdout if self.output_format is Format.PRETTY else sys.stderr

    @contextmanager
    def writing(self) -> Iterator[None]:
        """Encloses output. Once a change has begun, output that cannot be written is lost, and the command goes on.

        A reader that has left never stops a command that changes something, except in `requiring_output`.
        """
        try:
            yield
        except OSError as error:
            has_reader_left = self.is_change and isinstance(error, BrokenPipeError)
            if has_reader_left and self._needs_output:
                raise PgctlError("nothing was changed, because nobody reads the output", detail=str(error)) from error
            if not (has_reader_left or self.outbox.has_sent):
                raise
            self.output_error = error

    @contextmanager
    def requiring_output(self) -> Iterator[None]:
        """Encloses output that somebody must have read before the first change, such as a question or a new secret."""
        self._needs_output = True
        try:
            yield
        finally:
            self._needs_output = False

    def print_message(self, *lines: str) -> None:
        """Prints progress and explanations, with their control characters escaped."""
        if self.quiet:
            return
        with self.writing():
            for line in lines:
                messages.write_lines(self.message_stream, line)

    def print_tables(self, output: CommandOutput) -> None:
        """Prints tables as part of an explanation, such as the cluster before a question."""
        stream = self.message_stream
        with self.writing():
            messages.write(
                stream, "" if self.quiet else formats.format_output(output, Format.PRETTY, colours=stream.isatty())
            )

    def print_progress(self, member: str, text: str) -> None:
        """Prints a member's progress if it has changed."""
        if self._progress_by_member.get(member) != text:
            self._progress_by_member[member] = text
            self.print_message(f"{member}: {text}")

    def print_status(self, text: str) -> None:
        """Shows on a terminal what the command waits for. The next output replaces that line."""
        if not self.quiet:
            with self.writing():
                messages.show_status(text)

    def print_text(self, text: str) -> None:
        """Prints a result that is already formatted."""
        if text:
            self.has_printed_result = True
        with self.writing():
            messages.write(sys.stdout, text)

    def print_fields(self, text: str, **fields: object) -> None:
        """Prints a part of the result for people. In the other formats the `fields` go into the final document instead."""
        self.result_fields |= fields
        if self.output_format is Format.PRETTY:
            self.print_text(text)

    def print_failure(self, document: Mapping[str, object]) -> None:
        """Prints an error on stdout in JSON or YAML, unless a result was printed or the program's name is `patronictl`."""
        if self.is_change:
            document = {**self.result_fields, **document, "changed": self.outbox.has_changed}
        if self.output_format in (Format.JSON, Format.YAML) and not (self.is_patronictl or self.has_printed_result):
            with suppress(OSError):  # stderr has the error, and a failed write must not replace its exit code
                self.print_text(formats.format_output(CommandOutput(value=document), self.output_format))

    def warn(self, *lines: str) -> None:
        with self.writing():
            for line in lines:
                messages.write_lines(sys.stderr, f"warning: {line}")

    def print_output(self, output: CommandOutput) -> ExitCode:
        """Prints a result: warnings to stderr, the rest to stdout. Returns its exit code."""
        self.print_text(formats.format_output(output, self.output_format))
        self.warn(*output.warnings)
        return output.code

    def reopen(self) -> None:
        """Makes the next request read the configuration again, after the command has changed its passwords or its CA."""
        self.close()
        self._configuration = None

    def close(self) -> None:
        """Ends watches and connections. They are opened again on their next use."""
        with suppress(OSError):
            messages.show_status("")
        for store in self._stores.values():
            store.close()
        self._stores.clear()
        self._progress_by_member.clear()
        if "client" in vars(self):  # `cached_property` puts it there on its first use
            self.client.close()
            del self.client


def local_user() -> str:
    """Returns the user and host for the cluster's event history, such as `alice@db1` or `alice as root@db1`."""
    try:
        user = pwd.getpwuid(privileges.invoking_uid()).pw_name
    except KeyError:
        user = str(privileges.invoking_uid())
    person = privileges.sudo_user()
    account = f"{user}@{socket.gethostname()}"
    return account if person in ("", user) else f"{person} as {account}"


def _end_watch_if_key_changed(awaited_key: str | None, changed_keys: frozenset[str]) -> None:
    """Raises _StoreChanged if the awaited key may have changed. Without an awaited key, every change counts."""
    is_unknown_change = not changed_keys  # the DCS has not said which keys have changed
    if awaited_key is None or awaited_key in changed_keys or is_unknown_change:
        raise _StoreChanged
