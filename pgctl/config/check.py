"""Finds all problems of a configuration, each with its key path, such as `postgresql.listen`. Its
only I/O is through a `ThisMachine`, which examines this host's ports and files.

An error keeps the agent from working as configured. A warning is about a key without effect, usually a misspelt one.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from pgctl.config import build, sample, table, unused_values
from pgctl.config.machine import ThisMachine
from pgctl.config.reader import Problem, Reader
from pgctl.config.sections import Configuration, Credentials, PostgresSection, StoreSection
from pgctl.model.stored import sync
from pgctl.model.values import addresses

_ANY_PORT = 1
"""The default port for an address of which only the syntax is checked."""
_LOCAL_HOSTS = frozenset({"127.0.0.1", "0.0.0.0", "*", "::1", "localhost", ""})
_REQUIRED_KEYS = (
    "restapi.connect_address",
    "postgresql.listen",
    "postgresql.connect_address",
)
_FILE_KEYS = (
    "restapi.certfile",
    "restapi.keyfile",
    "restapi.cafile",
    "ctl.certfile",
    "ctl.keyfile",
    "ctl.cacert",
    "postgresql.custom_conf",
)
_SSLPASSWORD_WARNING = (
    "is readable in primary_conninfo, for members of pg_monitor and in the server's log: use a key without a password"
)
"""The warning for a standby's `sslpassword`.

A standby cannot read that password from a file, and PostgreSQL logs every setting that a reload changes.
"""


def problems(
    document: Mapping[str, Any],
    load_problems: Sequence[Problem] = (),
    *,
    machine: ThisMachine | None = None,
    listen_ports: bool = True,
) -> tuple[Problem, ...]:
    """Returns the problems of `document` together with `load_problems`, errors before warnings.

    `load_problems` are those that were found while the files and variables were read, such as a repeated key.

    Without `machine` the host is not examined. With `listen_ports` False the ports may be in use, as by a running member.
    """
    reader = Reader(document, list(load_problems))
    configuration = build.configuration(reader, source="", run_dir=lambda configured, _: configured, home="")
    _check_required_keys(reader, configuration)
    _check_dcs_addresses(reader, configuration.store)
    _check_types(reader)
    reader.problems.extend(unused_values.problems(document))
    reader.problems.extend(access_problems(configuration))
    if machine is not None:
        _check_on_machine(reader, configuration, machine, listen_ports)
    all_problems = list(dict.fromkeys(reader.problems))
    errors = [problem for problem in all_problems if problem.error]
    warnings = [problem for problem in all_problems if not problem.error]
    return (*errors, *warnings)


def name_problem(name: str, data_dir: str, machine: ThisMachine) -> Problem | None:
    """Returns a problem if PostgreSQL cannot identify a standby by this name. It is an error only for a new member."""
    reason = sync.name_error(name)
    if not reason:
        return None
    is_new_member = not machine.entries(data_dir)
    if is_new_member:
        return Problem("name", reason, "Choose a name of ASCII letters without a comma.")
    return Problem("name", reason, "To rename it, stop this agent, change `name`, and start it again.", error=False)


def access_problems(configuration: Configuration, *, has_data: bool = False) -> Iterator[Problem]:
    """Yields the problems of passwords and access control.

    A bad password is an error for a new member, and only a warning if `has_data` says that the member has data already.
    """
    rest = configuration.rest
    ctl = configuration.ctl
    postgres = configuration.postgres
    passwords = dict(configuration.secrets)
    for name in table.ROLES:
        role: Credentials = getattr(postgres, name)
        key_path = f"postgresql.authentication.{name}"
        passwords |= {f"{key_path}.password": role.password, f"{key_path}.previous_password": role.previous_password}
        passwords[f"{key_path}.sslpassword"] = role.options.get("sslpassword", "")
    for key_path, password in passwords.items():
        if (reason := password_problem(password)) is not None:
            yield Problem(key_path, reason, error=not has_data)
    if postgres.replication.options.get("sslpassword"):
        yield Problem("postgresql.authentication.replication.sslpassword", _SSLPASSWORD_WARNING, error=False)
    if rest.certfile and not ctl.members_verify:
        yield Problem("ctl.cacert", "is missing: members do not verify each other's certificates", error=False)
    if rest.warning is not None:
        yield Problem("restapi.authentication", f"is missing: {rest.warning}", error=False)


def password_problem(password: str) -> str | None:
    """Returns what is wrong with a password, without showing the password, or None if nothing is."""
    if password == sample.PLACEHOLDER:
        return f"is still {sample.PLACEHOLDER}: choose a password"
    if password != password.rstrip("\r\n"):
        return "ends in a newline, so every login fails: a Secret made with `echo` has one, with `printf` it has none"
    return None if password.isprintable() else "has a character that cannot be printed"


def _check_required_keys(reader: Reader, configuration: Configuration) -> None:
    """Checks the keys that other members and tools need. A local connect address is allowed only with SQLite as the DCS."""
    for key_path in _REQUIRED_KEYS:
        reader.required_text(key_path)
    for role in ("replication", "superuser"):
        if not getattr(configuration.postgres, role).username:
            reader.report(f"postgresql.authentication.{role}.username", "is missing")
    connect_addresses = {
        "restapi.connect_address": configuration.rest.connect_address,
        "postgresql.connect_address": configuration.postgres.connect_address,
    }
    for key_path, address in connect_addresses.items():
        host_and_port = addresses.split(address, 0) if reader.text(key_path) else None
        if host_and_port is None:
            continue
        host, _ = host_and_port
        if host in _LOCAL_HOSTS and configuration.store.kind != "sqlite":
            reader.report(key_path, f'must not be "{host}"', "Name an address where other members reach this host.")


def _check_dcs_addresses(reader: Reader, store: StoreSection) -> None:
    for key in ("host", "hosts", "url", "proxy"):
        value = store.options.get(key)
        urls = value if isinstance(value, list) else str(value or "").split(",")
        for url in urls:
            host_and_port = _address_in_url(str(url))
            if host_and_port and addresses.split(host_and_port, _ANY_PORT) is None:
                reader.report(f"{store.kind}.{key}", f'must be host:port, not "{host_and_port}"')
            elif host_and_port.strip() == sample.STORE_ADDRESS:
                reader.report(
                    f"{store.kind}.{key}", f"is still the sample's {host_and_port}", "Name the address of your DCS."
                )


def _address_in_url(url: str) -> str:
    """Returns the part `host[:port]` of `[scheme://][user:password@]host[:port][/path]`."""
    _, _, after_scheme = url.rpartition("://")
    login_and_address, _, _ = after_scheme.partition("/")
    _, _, address = login_and_address.rpartition("@")
    return address


def _check_types(reader: Reader) -> None:
    """Reads every key to find values of a wrong type. `postgresql_section` checks the keys of `postgresql`."""
    for key in table.TABLE:
        if key.key_path.rpartition(".")[0] != "postgresql":
            reader.by_shape(key.key_path, key.shape)


def _check_on_machine(reader: Reader, configuration: Configuration, machine: ThisMachine, listen_ports: bool) -> None:
    """Checks the configuration against this host's ports, sockets, files, directories and binaries."""
    postgres = configuration.postgres
    if listen_ports:
        _check_ports_are_free(reader, configuration, machine)
    for directory in _socket_directories(reader, machine):
        if other_data_dir := machine.other_server(directory, postgres.port, postgres.data_dir):
            reader.report(
                "postgresql.listen", f"has the port {postgres.port} of another server's socket: that of {other_data_dir}"
            )
    for key_path in _FILE_KEYS:
        if (path := reader.text(key_path)) and not machine.is_readable(path):
            reader.report(key_path, f"cannot be read: {path}")
    if (path := reader.text("log.dir")) and machine.entries(path) is None:
        reader.report("log.dir", f"must be an existing directory, not {path}")
    if (problem := name_problem(configuration.agent.name, postgres.data_dir, machine)) is not None:
        reader.problems.append(problem)
    _check_data_directory(reader, postgres.data_dir, machine)
    _check_binaries(reader, postgres, machine)


def _check_ports_are_free(reader: Reader, configuration: Configuration, machine: ThisMachine) -> None:
    rest = configuration.rest
    postgres = configuration.postgres
    listeners = [("restapi.listen", rest.listen_host, rest.listen_port)]
    listeners += [("postgresql.listen", host, postgres.port) for host in postgres.listen_hosts]
    for key_path, host, port in listeners:
        if not machine.is_port_free("" if host == "*" else host, port):
            reader.report(key_path, f"cannot be used: port {port} is in use, or this host does not have the address")


def _check_binaries(reader: Reader, postgres: PostgresSection, machine: ThisMachine) -> None:
    """Checks that PostgreSQL's binaries exist. pg_rewind is required only if `bin_name` names it."""
    for name in table.BINARIES:
        file_name = postgres.bin_names.get(name, name)
        is_required = name != "pg_rewind" or name in postgres.bin_names
        if is_required and machine.find_binary(file_name, postgres.bin_dir) is None:
            location = postgres.bin_dir or "the search path"
            reader.report("postgresql.bin_dir", f"has no binary {file_name} in {location}")


def _socket_directories(reader: Reader, machine: ThisMachine) -> list[str]:
    """Returns the server's socket directories: as configured, else the distribution's, else PostgreSQL's default."""
    key_path = "postgresql.parameters.unix_socket_directories"
    configured = reader.text(key_path) or reader.text(f"bootstrap.dcs.{key_path}")
    default = "/tmp" if machine.entries("/var/run/postgresql") is None else "/var/run/postgresql"
    return [directory.strip() for directory in (configured or default).split(",")]


def _check_data_directory(reader: Reader, path: str, machine: ThisMachine) -> None:
    """Checks that the data directory is absent, empty, or PostgreSQL's."""
    entries = machine.entries(path) if path else None
    if not entries:
        return
    has_wal_directory = "pg_wal" in entries or "pg_xlog" in entries
    if "PG_VERSION" not in entries or not has_wal_directory:
        reader.report(
            "postgresql.data_dir",
            f"is neither empty nor a data directory of PostgreSQL: {path}",
            "It must hold PG_VERSION and pg_wal, or nothing.",
        )
