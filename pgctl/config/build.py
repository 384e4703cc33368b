"""Builds the typed sections from a configuration document, and collects every problem. Pure."""

import os.path
import re
from collections.abc import Callable, Mapping
from typing import Any, TypeVar

from pgctl.config import access_file, table
from pgctl.config.reader import Reader
from pgctl.config.sections import (
    AgentSection,
    BootstrapSection,
    Configuration,
    Credentials,
    CtlConfiguration,
    CtlSection,
    LogSection,
    PostgresSection,
    RestSection,
    StoreSection,
    WatchdogSection,
)
from pgctl.model.documents import tags
from pgctl.model.settings import postgresql_section, settings_document, settings_table
from pgctl.model.stored.sync import PLACEHOLDER
from pgctl.model.values import addresses
from pgctl.primitives.units import parse_duration

_WATCHDOG = {
    **dict.fromkeys(("", "automatic", "auto"), "automatic"),
    **dict.fromkeys(("required", "require"), "required"),
    **dict.fromkeys(("off", "disable", "disabled", "false"), "off"),
}
_NOT_HERE = "has no effect in a member's own file: use pgctl edit-config or, for a new cluster, bootstrap.dcs"
_SECTIONS = ("log", "restapi", "ctl", "postgresql", "watchdog", "pgctl")
_HEADER = re.compile(r"(?!(?i:connection|content-length|transfer-encoding)$)[-!#$%&'*+.^_`|~0-9A-Za-z]+")
"""A header name (RFC 9110, 5.6.2), except for the headers that say where a response ends."""
_UNSUPPORTED = {
    "exhibitor": "List ZooKeeper's own servers in zookeeper.hosts.",
    "raft": "Move the cluster to another DCS, such as etcd3, first.",
}
"""Unsupported kinds of DCS, and what to do instead."""
_TOKENS = {"original": "Original", "minimal": "Minimal", "productonly": "ProductOnly"}


T = TypeVar("T")


def _written(reader: Reader, section: str, kind: type[T]) -> Callable[..., T]:
    """Returns a constructor for a section. Fields that it is not given are read from the keys of the same name."""

    def make(**given: object) -> T:
        missing = kind.__annotations__.keys() - given
        for key in table.TABLE:
            key_path, _, name = key.key_path.rpartition(".")
            if key_path == section and name in missing and reader.raw(key.key_path) not in (None, ""):
                given[name] = reader.by_shape(key.key_path, key.shape)
        return kind(**given)

    return make


def configuration(reader: Reader, *, source: str, run_dir: Callable[[str, str], str], home: str) -> Configuration:
    """Builds all sections. The result is valid only if no error was added to `reader`.

    `run_dir` computes the run directory from `pgctl.run_dir` and the data directory. `home` is the default place of pgpass.
    """
    for section in _SECTIONS:
        reader.section(section)
    server = postgres(reader, home)
    _warn_of_unused(reader)
    return Configuration(
        agent=_agent(reader, run_dir, server.data_dir),
        store=store(reader),
        rest=_rest(reader),
        ctl=ctl(reader),
        postgres=server,
        bootstrap=_bootstrap(reader),
        watchdog=_watchdog(reader),
        log=_log(reader),
        source=source,
        warnings=tuple(f"{problem.key_path} {problem.message}" for problem in reader.problems if not problem.error),
        secrets={
            key.key_path: reader.text(key.key_path)
            for key in table.TABLE
            if key.shape == "secret" and not key.key_path.startswith("postgresql.")
        },
    )


def ctl_configuration(reader: Reader, *, source: str) -> CtlConfiguration:
    """Builds what the command line needs. A missing DCS is None; an unusable one is a problem."""
    named = any(isinstance(reader.raw(kind), Mapping) for kind in table.DCS_SECTIONS)
    superuser = "postgresql.authentication.superuser"
    return CtlConfiguration(
        reader.text("scope"),
        store(reader) if named else None,
        access_file.read(reader, ctl(reader)),
        source,
        _api_url(reader),
        (reader.text(f"{superuser}.username"), reader.text(f"{superuser}.password")),
        (reader.text(f"{superuser}.sslcert"), reader.text(f"{superuser}.sslkey")),
    )


def store(reader: Reader) -> StoreSection:
    """Returns the first configured DCS. It is a problem if there is none."""
    kinds = [kind for kind in table.DCS_SECTIONS if isinstance(reader.raw(kind), Mapping)]
    if len(kinds) > 1 and "raft" in kinds:
        kinds.remove("raft")
    options: Mapping[str, Any] = reader.raw(kinds[0]) if kinds else {}
    kind = kinds[0] if kinds else ""
    if not kinds:
        reader.report(
            "etcd3",
            "is missing: no DCS is configured",
            f"Add one section of {', '.join(each for each in table.DCS_SECTIONS if each not in _UNSUPPORTED)}.",
        )
    if isinstance(reader.raw("zookeeper.exhibitor"), Mapping) and kind == "zookeeper":
        kind = "exhibitor"
    if kind in _UNSUPPORTED:
        reader.report(kind, "is not supported", _UNSUPPORTED[kind])
    if len(kinds) > 1:
        reader.report(kinds[1], f"has no effect, because {kind} is configured too", error=False)
    if kind == "sqlite":
        reader.required_text("sqlite.path")
    if kind == "kubernetes" and not isinstance(options.get("labels"), Mapping):
        reader.report("kubernetes.labels", "is missing")
    namespace = reader.text("namespace", "service")
    return StoreSection(kind, dict(options), namespace, reader.text("scope"))


def ctl(reader: Reader) -> CtlSection:
    """Builds the section `ctl`. Missing values come from `restapi`."""
    key_path = "ctl.authentication" if any(reader.username_and_password("ctl.authentication")) else "restapi.authentication"
    verify = reader.text("ctl.verify").lower()
    if verify not in ("", "ca", "full"):
        reader.report("ctl.verify", f'must be ca or full, not "{verify}"')
    username, password = reader.username_and_password(key_path)
    return _written(reader, "ctl", CtlSection)(
        username=username,
        password=password,
        previous_password=reader.text(f"{key_path}.previous_password"),
        cacert=reader.text("ctl.cacert") or reader.text("restapi.cafile"),
        cacert_of_clients=not reader.text("ctl.cacert"),
        verify=verify,
    )


def _api_url(reader: Reader) -> str:
    """The URL of this host's agent; empty if the document names no single address."""
    address = addresses.split(reader.text("restapi.connect_address") or reader.text("restapi.listen"), 8008)
    if address is None or address[0] in ("*", "0.0.0.0", "::"):
        return ""
    return f"{'https' if reader.text('restapi.certfile') else 'http'}://{addresses.join(*address)}/patroni"


def _agent(reader: Reader, run_dir_of: Callable[[str, str], str], data_dir: str) -> AgentSection:
    name = reader.text("name") or reader.text("postgresql.name")
    if not name:
        reader.report("name", "is missing")
    if "/" in name or name == PLACEHOLDER:
        reader.report("name", f'must not be "{name}"', "Choose a name without slashes that is not reserved.")
    scope = reader.required_text("scope")
    written = reader.section("tags")
    for sentence in tags.contradictions(written):
        reader.report("tags", sentence, error=False)
    for tag, why in tags.unreadable(written):
        reader.report(f"tags.{tag}", why, error=False)
    for key, why in postgresql_section.unreadable_values(reader.section("postgresql")):
        reader.report(f"postgresql.{key}", why, error=False)  # earlier releases started with such a file
    run_dir = run_dir_of(reader.text("pgctl.run_dir"), data_dir)
    if data_dir and f"{run_dir}/".startswith(f"{data_dir.rstrip('/')}/"):
        reader.report("pgctl.run_dir", "must not be inside the data directory", "A clone or rewind would delete its files.")
    return AgentSection(name, scope, run_dir, tags.read(written), reader.text("site").strip() or None)


def _rest(reader: Reader) -> RestSection:
    listen = reader.address("restapi.listen", 8008)
    if listen is None:
        reader.required_text("restapi.listen")
    host, port = listen or ("", 8008)
    administrator = _account(reader, "restapi.authentication")
    others = {level: _account(reader, f"restapi.{level}") for level in ("operator", "reader")}
    for level, account in others.items():
        if account.username and not administrator.username:
            reader.report(f"restapi.{level}", "needs restapi.authentication too", "Members log in to each other with it.")
    verify = reader.text("restapi.verify_client", "none").lower()
    if verify not in ("none", "optional", "required"):
        reader.report("restapi.verify_client", f'must be none, optional or required, not "{verify}"')
    tokens = reader.text("restapi.server_tokens", "Original")
    if tokens.lower() not in _TOKENS:
        reader.report("restapi.server_tokens", f'is "{tokens}", which is not known: Original is used', error=False)
    return _written(reader, "restapi", RestSection)(
        listen_host=host,
        listen_port=port,
        connect_address=_connect_address(reader, "restapi", 8008, (host,), port),
        administrator=administrator,
        **others,
        verify_client=verify,
        http_extra_headers=_headers(reader, "restapi.http_extra_headers"),
        https_extra_headers=_headers(reader, "restapi.https_extra_headers"),
        server_tokens=_TOKENS.get(tokens.lower(), "Original"),
    )


def _headers(reader: Reader, key_path: str) -> dict[str, str]:
    """The extra headers, without names that are not valid in HTTP: clients could not read the reply."""
    found = reader.text_mapping(key_path)
    for name in [name for name in found if not _HEADER.fullmatch(name)]:
        del found[name]
        reader.report(key_path, f'"{name}" cannot be the name of an extra header, and is left out', error=False)
    return found


def _account(reader: Reader, key_path: str) -> Credentials:
    return Credentials(
        *reader.username_and_password(key_path), previous_password=reader.text(f"{key_path}.previous_password")
    )


def _connect_address(reader: Reader, section: str, default: int, hosts: tuple[str, ...], port: int) -> str:
    """The configured address, or else the listen address. Adds a problem if other hosts cannot use that."""
    key_path = f"{section}.connect_address"
    if (pair := _one_of_several(reader, key_path, default) or reader.address(key_path, default)) is not None:
        return addresses.join(*pair)
    host = next(iter(hosts), "")
    listens = reader.text(f"{section}.listen") and not reader.has_problem_at(f"{section}.listen")
    if listens and not reader.text(key_path):
        if host in ("", "*", "0.0.0.0", "::"):
            reader.report(key_path, "is missing, and listen names no single address")
        return addresses.join(host, port)
    return ""


def _one_of_several(reader: Reader, key_path: str, default: int) -> tuple[str, int] | None:
    """Returns the first host of `host,host:port` and adds a warning; None unless there are several."""
    first, *others = [each.strip() for each in reader.text(key_path).split(",")]
    pairs = [addresses.split(each, default) for each in (first, *others)]
    if not others or (found := pairs[0]) is None or (last := pairs[-1]) is None:
        return None
    port = found[1] if found[1] != default else last[1]
    reader.report(
        key_path, f"names {len(pairs)} hosts: {found[0]} is used", "Name the one where others reach it.", error=False
    )
    return found[0], port


def postgres(reader: Reader, home: str) -> PostgresSection:
    """Builds the section `postgresql`. `home` is the default place of pgpass. Problems are added to the reader."""
    hosts, port = _listen(reader)
    proxy = reader.address("postgresql.proxy_address", 5432)
    data_dir = _absolute(reader.required_text("postgresql.data_dir"))
    return _written(reader, "postgresql", PostgresSection)(
        data_dir=data_dir,
        listen_hosts=hosts,
        port=port,
        connect_address=_connect_address(reader, "postgresql", port, hosts, port),
        proxy_address=addresses.join(*proxy) if proxy else "",
        config_dir=_absolute(reader.text("postgresql.config_dir", data_dir)),
        bin_names=reader.text_mapping("postgresql.bin_name"),
        pgpass=reader.text("postgresql.pgpass", f"{home}/pgpass"),
        superuser=_credentials(reader, "superuser", "superuser"),
        replication=_credentials(reader, "replication", "replication"),
        rewind=_credentials(reader, "rewind", "pg_rewind"),
        pooler=_credentials(reader, "pooler"),
        local=dict(reader.section("postgresql")),
    )


def _absolute(path: str) -> str:
    """Normalizes a path, because PostgreSQL compares paths as text. An empty path stays empty: it is a problem."""
    return os.path.abspath(path) if path else ""


def _listen(reader: Reader) -> tuple[tuple[str, ...], int]:
    """`addr[,addr...]:port`; an empty address means all, as `*` does."""
    key_path = "postgresql.listen"
    *others, last = [item.strip() for item in reader.required_text(key_path).split(",")]
    pair = addresses.split(f"*{last}" if last.startswith(":") and last.count(":") == 1 else last, 5432)
    if last and pair is None:
        reader.report(key_path, f'must be addr[,addr...]:port, not "{reader.text(key_path)}"')
    host, port = pair or ("localhost", 5432)
    return (*(other.strip("[]") for other in others), host), port


def _credentials(reader: Reader, role: str, older: str = "") -> Credentials:
    """Reads `authentication.<role>`, or else the older key. Unknown keys are dropped."""
    key_path = f"postgresql.authentication.{role}"
    if older and not reader.section(key_path):
        key_path = f"postgresql.{older}"
    keywords = reader.text_mapping(key_path)
    options = {key: keywords[key] for key in table.ROLE_OPTIONS if keywords.get(key)}
    username, *passwords = (keywords.get(key, "") for key in ("username", "password", "previous_password"))
    return Credentials(username, passwords[0], options, passwords[1])


def _bootstrap(reader: Reader) -> BootstrapSection | None:
    if not isinstance(reader.raw("bootstrap"), Mapping):
        reader.section("bootstrap")
        return None
    section = reader.section("bootstrap")
    methods = {
        name: value
        for name, value in section.items()
        if name != "dcs" and isinstance(value, Mapping) and value.get("command")
    }
    method = reader.text("bootstrap.method", "initdb")
    if method != "initdb" and method not in methods:
        reader.report("bootstrap.method", f'names "{method}", which has no command: initdb is used', error=False)
        method = "initdb"
    initdb = section.get("initdb")
    dcs = (
        settings_document.of_new_cluster(reader.section("bootstrap.dcs")) if "dcs" in section else settings_table.NEW_CLUSTER
    )
    return BootstrapSection(
        dcs={**settings_table.NEW_WITH_SITES, **dcs} if reader.text("site").strip() else dcs,
        method=method,
        methods=methods,
        initdb=tuple({key: value} for key, value in initdb.items())
        if isinstance(initdb, Mapping)
        else reader.items("bootstrap.initdb"),
        pg_hba=tuple(str(line) for line in reader.items("bootstrap.pg_hba") if line is not None),
        post_bootstrap=reader.text("bootstrap.post_bootstrap") or reader.text("bootstrap.post_init"),
    )


def _watchdog(reader: Reader) -> WatchdogSection:
    word = reader.text("watchdog.mode").lower()
    if word not in _WATCHDOG:
        reader.report("watchdog.mode", f'must be automatic, off or required, not "{word}": off is used', error=False)
    key_path = "watchdog.safety_margin"
    margin = None if reader.raw(key_path) in (None, "") else reader.number(key_path, 5, -1, parse_duration)
    return _written(reader, "watchdog", WatchdogSection)(mode=_WATCHDOG.get(word, "off"), safety_margin=margin)


def _log(reader: Reader) -> LogSection:
    shape = reader.raw("log.format")
    kind = reader.text("log.type", "plain").lower()
    if kind not in ("plain", "json"):
        reader.report("log.type", f'must be plain or json, not "{kind}"')
    return _written(reader, "log", LogSection)(
        type=kind,
        level=reader.text("log.level", "INFO").upper(),
        format=tuple(shape) if isinstance(shape, list) else str(shape or ""),
        traceback_level=reader.text("log.traceback_level", "ERROR").upper(),
        mode=_mode(reader),
    )


def _mode(reader: Reader) -> int | None:
    """Reads `log.mode`. YAML itself reads 0644 as octal. A string is octal too, and so is 644, which is no decimal mode."""
    value = reader.raw("log.mode")
    if value is None or value == "":
        return None
    try:
        octal = isinstance(value, str) or int(value) > 0o777
        mode = int(str(value), 8) if octal else int(value)
    except (ValueError, TypeError):
        mode = -1
    if not 0 <= mode <= 0o777:
        reader.report("log.mode", f'must be an octal mode from 0 to 0777, not "{value}"')
        return None
    return mode


def _warn_of_unused(reader: Reader) -> None:
    """Warns of keys that are accepted and have no effect."""
    shape = reader.raw("log.format")
    unused = {
        key.key_path: f"has no effect: {key.ignored}"
        for key in table.TABLE
        if key.ignored and reader.raw(key.key_path) is not None
    }
    unused |= {
        row.name: _NOT_HERE for row in settings_table.TABLE if row.name != "postgresql" and reader.raw(row.name) is not None
    }
    unused |= {
        f"log.loggers.{name}": "is a logger of Patroni" for name in reader.section("log.loggers") if "patroni" in name
    }
    if reader.text("log.type").lower() != "json":
        fields = [name for name in reader.section("log.static_fields") if f"%({name})" not in str(shape)]
        unused |= {f"log.static_fields.{name}": "has no effect: log.format does not name it" for name in fields}
        unused |= {"log.format": "has no effect: a list is for the type json"} if isinstance(shape, list) else {}
    for key_path, why in unused.items():
        reader.report(key_path, why, error=False)
    if reader.raw("citus") is not None:
        active = reader.raw("citus.group") is not None and bool(reader.raw("citus.database"))
        reader.report(
            "citus", "is not supported", "Members of a Citus cluster need an agent that knows its groups.", error=active
        )
