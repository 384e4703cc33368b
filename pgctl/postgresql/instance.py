"""`Instance` holds the paths, binaries, clock and environment of the local server."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from types import MappingProxyType

from pgctl.config.sections import PostgresSection
from pgctl.model.server.server_config import Upstream
from pgctl.postgresql import run
from pgctl.postgresql.failures import Failures
from pgctl.postgresql.pg_options import Options
from pgctl.postgresql.run import Cancelled, Finished, Progress
from pgctl.primitives.clock import Clock, SystemClock
from pgctl.primitives.units import Instant

CloneMethod = Callable[["Instance", Upstream | None], None]
"""Fills the empty data directory for a standby of that server. Raises ServerError."""

_OURS = ("PATRONI_", "PGCTL_")


def script_environment(environment: Mapping[str, str]) -> dict[str, str]:
    """The agent's environment for the operator's scripts: without the agent's own variables and its notify socket."""
    return {name: value for name, value in environment.items() if not name.startswith(_OURS) and name != "NOTIFY_SOCKET"}


def child_environment(environment: Mapping[str, str]) -> dict[str, str]:
    """The environment of the server and PostgreSQL's binaries, also without the variables that Kubernetes sets.

    PG_MALLOC_ARENA_MAX becomes MALLOC_ARENA_MAX.
    """
    kept = {name: value for name, value in script_environment(environment).items() if not name.startswith("KUBERNETES_")}
    arenas = kept.pop("PG_MALLOC_ARENA_MAX", "")
    return kept | {"MALLOC_ARENA_MAX": arenas} if arenas else kept


@dataclass(frozen=True)
class Instance:
    """One server on this host. `name` is the member's; `environment` is the agent's own, as it was at start.

    `find_programs` returns the directory of the binaries for the data's version; the default is the section's `bin_dir`.
    """

    section: PostgresSection
    scope: str
    name: str
    clock: Clock
    environment: Mapping[str, str]
    find_programs: "Callable[[Instance], str] | None" = None
    options: Options = Options()
    """The `postgresql` section in effect."""
    progress: Progress = run.ignore
    cancelled: Cancelled = run.never
    """`progress` receives the progress of the running operation, and `cancelled` can end it."""
    clone_methods: Mapping[str, CloneMethod] = field(default_factory=dict)
    """Those that features bring."""
    failures: Failures = field(default_factory=lambda: Failures(SystemClock()), compare=False)

    @property
    def passwords(self) -> tuple[str, ...]:
        """Returns the passwords of the agent's roles. One that is also the name of a role is no secret to hide in a text."""
        section = self.section
        roles = (section.superuser, section.replication, section.rewind, section.pooler)
        names = {role.username for role in roles}
        return tuple(
            each for role in roles for each in (role.password, role.previous_password) if each and each not in names
        )

    @cached_property
    def data_dir(self) -> Path:
        return Path(self.section.data_dir)

    @cached_property
    def config_dir(self) -> Path:
        return Path(self.section.config_dir or self.section.data_dir)

    @cached_property
    def wal_dir(self) -> Path:
        return self.data_dir / "pg_wal"

    @cached_property
    def pid_file(self) -> Path:
        return self.data_dir / "postmaster.pid"

    @cached_property
    def start_log(self) -> Path:
        """The server's log until its logging collector takes over, or if there is none."""
        return self.data_dir / "log" / "server.log"

    @property
    def socket_directories(self) -> tuple[Path, ...]:
        """The directories in unix_socket_directories; empty if the server uses its default."""
        named = map(str.strip, str(self.options.parameters.get("unix_socket_directories", "")).split(","))
        return tuple(self.data_dir / one for one in named if one and not one.startswith("@"))

    @property
    def pgpass(self) -> Path:
        """The password file named in primary_conninfo."""
        return Path(self.section.pgpass) if self.section.pgpass else Path.home() / "pgpass"

    @property
    def bin_dir(self) -> str:
        """The directory of PostgreSQL's binaries; empty if they are in the search path."""
        return self.section.bin_dir if self.find_programs is None else self.find_programs(self)

    def program(self, name: str) -> str:
        """The path of a PostgreSQL program, or its bare name to be looked up in PATH."""
        called = self.section.bin_names.get(name, name)
        directory = self.bin_dir
        return str(Path(directory) / called) if directory else called

    def with_programs(self, bin_dir: str) -> "Instance":
        """The same instance with the binaries of this directory, also if its data have another version."""
        return replace(self, section=replace(self.section, bin_dir=bin_dir), find_programs=None)

    def at(self, data_dir: Path | str) -> "Instance":
        """The same instance with another data directory, and its configuration in there."""
        return replace(self, section=replace(self.section, data_dir=str(data_dir), config_dir=""))

    def after(self, seconds: float) -> Instant:
        """The instant `seconds` from now."""
        return Instant(self.clock.now() + seconds)

    def run_script(
        self,
        command: Sequence[str],
        until: Instant | None,
        *,
        variables: Mapping[str, str] = MappingProxyType({}),
        on_line: Progress = run.ignore,
    ) -> Finished:
        """Runs a command of the operator's, in the locale of this host. Raises ServerError."""
        environment = script_environment(self.environment) | dict(variables)
        return run.run(command, clock=self.clock, deadline=until, environment=environment, on_line=on_line,
                       cancelled=self.cancelled)  # fmt: skip

    def run(
        self,
        command: Sequence[str],
        until: Instant | None,
        *,
        variables: Mapping[str, str] = MappingProxyType({}),
        on_line: Progress = run.ignore,
        cancelled: Cancelled = run.never,
        cwd: Path | None = None,
        own_locale: bool = False,
    ) -> Finished:
        """Runs one of PostgreSQL's binaries, by its name, or another one by its path; see `run.run`. Raises ServerError.

        `variables` are added to its environment. It runs in the C locale, so that its output can be parsed, unless
        `own_locale` is set.
        """
        environment = child_environment(self.environment) | dict(variables)
        return run.run([self.program(command[0]), *command[1:]], clock=self.clock, deadline=until, on_line=on_line,
                       environment=environment if own_locale else run.with_c_locale(environment),
                       cancelled=cancelled, cwd=cwd)  # fmt: skip
