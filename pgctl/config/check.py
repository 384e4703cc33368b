"""Finds all problems of a configuration, each with its place. Only `machine` does I/O.

An error keeps the agent from working as configured. A warning is about a key without effect, usually a misspelt one.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from pgctl.config import build, sample, table
from pgctl.config.machine import ThisMachine
from pgctl.config.reader import Problem, Reader
from pgctl.config.sections import Configuration, Credentials, StoreSection
from pgctl.model.settings import postgresql_section, settings_document, settings_table
from pgctl.model.stored import sync
from pgctl.model.values import addresses
from pgctl.primitives import spelling

_MANY = 3
"""The most sections that a hint names for a misplaced key."""
_LOCAL_HOSTS = frozenset({"127.0.0.1", "0.0.0.0", "*", "::1", "localhost", ""})
_NEEDED = (
    "restapi.connect_address",
    "postgresql.listen",
    "postgresql.connect_address",
)
_FILES = (
    "restapi.certfile",
    "restapi.keyfile",
    "restapi.cafile",
    "ctl.certfile",
    "ctl.keyfile",
    "ctl.cacert",
    "postgresql.custom_conf",
)
_IN_CONNINFO = (
    "is readable in primary_conninfo, for members of pg_monitor and in the server's log: use a key without a password"
)
"""PostgreSQL logs a setting that a reload changes, and a standby cannot read this password from a file."""


def problems(
    document: Mapping[str, Any],
    known: Sequence[Problem] = (),
    *,
    machine: ThisMachine | None = None,
    listen_ports: bool = True,
) -> tuple[Problem, ...]:
    """Returns the `known` problems and those of `document`, errors before warnings.

    Without `machine` the host is not examined. With `listen_ports` False the ports may be in use, as by a running member.
    """
    reader = Reader(document, list(known))
    configuration = build.configuration(reader, source="", run_dir=lambda named, _: named, home="")
    _needed(reader, configuration)
    _store_addresses(reader, configuration.store)
    _shapes(reader)
    _unknown(reader, reader.document, "")
    _out_of_place(reader)
    reader.problems.extend(access_problems(configuration))
    if machine is not None:
        _on_machine(reader, configuration, machine, listen_ports)
    all_problems = list(dict.fromkeys(reader.problems))
    return (
        *(problem for problem in all_problems if problem.error),
        *(problem for problem in all_problems if not problem.error),
    )


def name_problem(name: str, data_dir: str, machine: ThisMachine) -> Problem | None:
    """Checks that PostgreSQL can identify a standby by this name. It is an error only for a new member."""
    why = sync.name_error(name)
    if not why:
        return None
    if not machine.entries(data_dir):
        return Problem("name", why, "Choose a name of ASCII letters without a comma.")
    return Problem("name", why, "To rename it, stop this agent, change `name`, and start it again.", error=False)


def access_problems(configuration: Configuration, *, has_data: bool = False) -> Iterator[Problem]:
    """Checks passwords and access control. A bad password is an error unless the member already `has_data`."""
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
        if (why := password_problem(password)) is not None:
            yield Problem(key_path, why, error=not has_data)
    if postgres.replication.options.get("sslpassword"):
        yield Problem("postgresql.authentication.replication.sslpassword", _IN_CONNINFO, error=False)
    if rest.certfile and not ctl.members_verify:
        yield Problem("ctl.cacert", "is missing: members do not verify each other's certificates", error=False)
    if rest.warning is not None:
        yield Problem("restapi.authentication", f"is missing: {rest.warning}", error=False)


def password_problem(password: str) -> str | None:
    """Describes what is wrong with a password, without showing it; None if nothing is."""
    if password == sample.PLACEHOLDER:
        return f"is still {sample.PLACEHOLDER}: choose a password"
    if password != password.rstrip("\r\n"):
        return "ends in a newline, so every login fails: a Secret made with `echo` has one, with `printf` it has none"
    return None if password.isprintable() else "has a character that cannot be printed"


def _needed(reader: Reader, configuration: Configuration) -> None:
    """Checks the keys that other members and tools need. Local addresses are allowed only with the embedded DCS."""
    for key_path in _NEEDED:
        reader.required_text(key_path)
    for role in ("replication", "superuser"):
        if not getattr(configuration.postgres, role).username:
            reader.report(f"postgresql.authentication.{role}.username", "is missing")
    connect = (configuration.rest.connect_address, configuration.postgres.connect_address)
    for key_path, address in zip(("restapi.connect_address", "postgresql.connect_address"), connect, strict=True):
        pair = addresses.split(address, 0) if reader.text(key_path) else None
        if pair and pair[0] in _LOCAL_HOSTS and configuration.store.kind != "sqlite":
            reader.report(key_path, f'must not be "{pair[0]}"', "Name an address where other members reach this host.")


def _store_addresses(reader: Reader, store: StoreSection) -> None:
    for key in ("host", "hosts", "url", "proxy"):
        value = store.options.get(key)
        written = value if isinstance(value, list) else str(value or "").split(",")
        for address in written:
            key_path = str(address).rpartition("://")[2].partition("/")[0].rpartition("@")[2]
            if key_path and addresses.split(key_path, 1) is None:
                reader.report(f"{store.kind}.{key}", f'must be host:port, not "{key_path}"')
            elif key_path.strip() == sample.STORE_ADDRESS:
                reader.report(f"{store.kind}.{key}", f"is still the sample's {key_path}", "Name the address of your DCS.")


def _shapes(reader: Reader) -> None:
    """Reads every key to find values of a wrong type. `postgresql_section` checks the keys of `postgresql`."""
    for key in table.TABLE:
        if key.key_path.rpartition(".")[0] != "postgresql":
            reader.by_shape(key.key_path, key.shape)


_SYNONYMS = (
    ("cafile", "cacert", "sslrootcert"),
    ("certfile", "cert", "sslcert"),
    ("keyfile", "key", "sslkey"),
)
"""Sections name the same TLS file differently, and the nearest spelling would be another file."""


def _unknown(reader: Reader, section: Mapping[str, Any], prefix: str) -> None:
    """Warns of unknown keys at any depth, except below keys whose content is free."""
    known = {key.key_path[len(prefix) :].split(".")[0] for key in table.TABLE if key.key_path.startswith(prefix)}
    dynamic = set(settings_table.BY_NAME) | {name for row in settings_table.TABLE for name in row.older}
    for key, value in section.items():
        key_path = f"{prefix}{key}"
        if key not in known and not (prefix == "" and (key in dynamic or key == "raft")):
            synonym = next((name for names in _SYNONYMS if key in names for name in names if name in known), None)
            home = None if synonym else _home(str(key), prefix)
            hint = f": it belongs to {home}" if home is not None else spelling.hint_in_brackets(synonym or str(key), known)
            reader.report(key_path, f"is no known key{hint}", error=False)
        elif isinstance(value, Mapping) and key_path not in _FREE:
            _unknown(reader, value, f"{key_path}.")


def _home(key: str, prefix: str) -> str | None:
    """The section that a misplaced key belongs to; None if it is not known."""
    places = [each.key_path.rpartition(".")[0] for each in table.TABLE if each.key_path.endswith(f".{key}")]
    homes = [
        key_path for key_path in places if key_path.startswith(prefix) and key_path.split(".")[0] not in table.DCS_SECTIONS
    ]
    return homes[0] if homes and prefix else " or ".join(homes[:_MANY]) or None


def _out_of_place(reader: Reader) -> None:
    dynamic = {name for row in settings_table.TABLE for name in (row.name, *row.older)}
    for name in reader.section("bootstrap"):
        if name in dynamic:
            reader.report(f"bootstrap.{name}", "has no effect here: it belongs to bootstrap.dcs", error=False)
    section = reader.section("postgresql")
    for name, why in postgresql_section.errors(section, local=True, settings=dynamic):
        reader.report(f"postgresql.{name}", why, error=postgresql_section.has_wrong_shape(name, section[name]))
    for sentence in settings_document.errors(settings_document.plain_numbers(reader.section("bootstrap.dcs"))):
        reader.report("bootstrap.dcs", sentence, error=False)


def _on_machine(reader: Reader, configuration: Configuration, machine: ThisMachine, listen_ports: bool) -> None:
    rest = configuration.rest
    postgres = configuration.postgres
    if listen_ports:
        listened = [("restapi.listen", rest.listen_host, rest.listen_port)]
        listened += [("postgresql.listen", host, postgres.port) for host in postgres.listen_hosts]
        for key_path, host, port in listened:
            if not machine.is_port_free("" if host == "*" else host, port):
                reader.report(key_path, f"cannot be used: port {port} is in use, or this host does not have the address")
    for directory in _socket_directories(reader, machine):
        if other := machine.other_server(directory, postgres.port, postgres.data_dir):
            reader.report("postgresql.listen", f"has the port {postgres.port} of another server's socket: that of {other}")
    for key_path in _FILES:
        if (path := reader.text(key_path)) and not machine.is_readable(path):
            reader.report(key_path, f"cannot be read: {path}")
    if (path := reader.text("log.dir")) and machine.entries(path) is None:
        reader.report("log.dir", f"must be an existing directory, not {path}")
    if (problem := name_problem(configuration.agent.name, postgres.data_dir, machine)) is not None:
        reader.problems.append(problem)
    _data_directory(reader, postgres.data_dir, machine)
    for name in table.BINARIES:
        called = postgres.bin_names.get(name, name)
        wanted = name != "pg_rewind" or name in postgres.bin_names
        if wanted and machine.find_binary(called, postgres.bin_dir) is None:
            where = postgres.bin_dir or "the search path"
            reader.report("postgresql.bin_dir", f"has no binary {called} in {where}")


def _socket_directories(reader: Reader, machine: ThisMachine) -> list[str]:
    """The configured directories, else the one of distributions, else PostgreSQL's default."""
    places = ("postgresql.parameters", "bootstrap.dcs.postgresql.parameters")
    written = next(filter(None, (reader.text(f"{key_path}.unix_socket_directories") for key_path in places)), "")
    usual = "/tmp" if machine.entries("/var/run/postgresql") is None else "/var/run/postgresql"
    return [each.strip() for each in (written or usual).split(",")]


def _data_directory(reader: Reader, path: str, machine: ThisMachine) -> None:
    """Checks that the data directory is absent, empty, or PostgreSQL's."""
    entries = machine.entries(path) if path else None
    if entries and not ({"PG_VERSION"} <= entries and entries & {"pg_wal", "pg_xlog"}):
        reader.report(
            "postgresql.data_dir",
            f"is neither empty nor a data directory of PostgreSQL: {path}",
            "It must hold PG_VERSION and pg_wal, or nothing.",
        )


_FREE = frozenset({"tags", "bootstrap", "raft", "postgresql"}) | {
    key.key_path for key in table.TABLE if key.shape in ("mapping", "any", "options", "list")
}
"""Places whose keys may have any name, or are checked elsewhere."""
