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
"""A clone method fills the instance's empty data directory for a standby of that upstream. Raises ServerError."""

_AGENT_VARIABLE_PREFIXES = ("PATRONI_", "PGCTL_")


def script_environment(environment: Mapping[str, str]) -> dict[str, str]:
    """Returns the environment for the operator's scripts: the agent's, without its own variables and its notify socket."""
    return {
        name: value
        for name, value in environment.items()
        if not name.startswith(_AGENT_VARIABLE_PREFIXES) and name != "NOTIFY_SOCKET"
    }


def child_environment(environment: Mapping[str, str]) -> dict[str, str]:
    """Returns the environment for the server and PostgreSQL's binaries.

    It is that of the scripts, without the variables that Kubernetes sets. PG_MALLOC_ARENA_MAX becomes MALLOC_ARENA_MAX.
    """
    variables = {
        name: value for name, value in script_environment(environment).items() if not name.startswith("KUBERNETES_")
    }
    arena_max = variables.pop("PG_MALLOC_ARENA_MAX", "")
    if arena_max:
        variables["MALLOC_ARENA_MAX"] = arena_max
    return variables


@dataclass(frozen=True)
class Instance:
    """This describes one server on this host.

    `section` is the `postgresql` section of the agent's own file. `scope` is the cluster's name, and `name` is the member's.
    `environment` is the agent's, as it was when the agent started.

    `find_programs` returns the directory of the binaries for the data's version; the default is the section's `bin_dir`.
    """

    section: PostgresSection
    scope: str
    name: str
    clock: Clock
    environment: Mapping[str, str]
    find_programs: "Callable[[Instance], str] | None" = None
    options: Options = Options()
    """The settings in effect: this host's `postgresql` section, merged over the cluster-wide one."""
    progress: Progress = run.ignore
    """The running operation, such as a clone, passes its lines of progress to this function."""
    cancelled: Cancelled = run.never
    """The running operation calls this function repeatedly, and ends once it returns True."""
    clone_methods: Mapping[str, CloneMethod] = field(default_factory=dict)
    """These are the clone methods that features add, by name."""
    after_bootstrap_method: tuple[Callable[["Instance"], None], ...] = ()
    """With these, features complete the data that a bootstrap method has restored, before their first start."""
    failures: Failures = field(default_factory=lambda: Failures(SystemClock()), compare=False)

    @property
    def passwords(self) -> tuple[str, ...]:
        """Returns the passwords of the agent's roles, to be hidden in messages. Any that equals a role name is left out."""
        section = self.section
        roles = (section.superuser, section.replication, section.rewind, section.pooler)
        role_names = {role.username for role in roles}
        passwords = []
        for role in roles:
            passwords += [role.password, role.previous_password]
        return tuple(password for password in passwords if password and password not in role_names)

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
        """Returns the server's log until its logging collector takes over, or if there is none."""
        return self.data_dir / "log" / "server.log"

    @property
    def socket_directories(self) -> tuple[Path, ...]:
        """Returns the directories in unix_socket_directories; empty if the server uses its default."""
        directories = map(str.strip, str(self.options.parameters.get("unix_socket_directories", "")).split(","))
        # A relative path is relative to the data directory. A name that begins with @ is an abstract socket.
        return tuple(self.data_dir / directory for directory in directories if directory and not directory.startswith("@"))

    @property
    def pgpass(self) -> Path:
        """Returns the password file named in primary_conninfo."""
        return Path(self.section.pgpass) if self.section.pgpass else Path.home() / "pgpass"

    @property
    def bin_dir(self) -> str:
        """Returns the directory of PostgreSQL's binaries; empty if they are in the search path."""
        return self.section.bin_dir if self.find_programs is None else self.find_programs(self)

    def program(self, name: str) -> str:
        """Returns the path of a PostgreSQL program, or its bare name to be looked up in PATH."""
        file_name = self.section.bin_names.get(name, name)
        directory = self.bin_dir
        return str(Path(directory) / file_name) if directory else file_name

    def with_programs(self, bin_dir: str) -> "Instance":
        """Returns the same instance with the binaries of this directory, also if its data have another version."""
        return replace(self, section=replace(self.section, bin_dir=bin_dir), find_programs=None)

    def at(self, data_dir: Path | str) -> "Instance":
        """Returns the same instance with another data directory, which also holds its configuration files."""
        return replace(self, section=replace(self.section, data_dir=str(data_dir), config_dir=""))

    def after(self, seconds: float) -> Instant:
        """Returns the instant `seconds` from now."""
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
        return run.run(
            [self.program(command[0]), *command[1:]],
            clock=self.clock,
            deadline=until,
            on_line=on_line,
            environment=environment if own_locale else run.with_c_locale(environment),
            cancelled=cancelled,
            cwd=cwd,
        )
