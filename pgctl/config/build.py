"""Builds the typed sections from a configuration document. Pure.

No function here raises for a wrong value. It reports the problem to the `Reader`, and continues with a default, so that the
user sees all problems at once. A *key path* names a value of the document, such as `postgresql.listen`.
"""

import os.path
import re
from collections.abc import Callable, Mapping
from typing import Any, TypeVar

from pgctl.config import access_file, table
from pgctl.config.reader import Problem, Reader
from pgctl.config.sections import (
    CLIENT_TIMEOUT_S,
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

_WATCHDOG_MODES = {
    **dict.fromkeys(("", "automatic", "auto"), "automatic"),
    **dict.fromkeys(("required", "require"), "required"),
    **dict.fromkeys(("off", "disable", "disabled", "false"), "off"),
}
"""The accepted spellings of `watchdog.mode`, and the mode that each stands for."""
_DYNAMIC_SETTING_WARNING = "has no effect in a member's own file: use pgctl edit-config or, for a new cluster, bootstrap.dcs"
_ALL_INTERFACES = ("*", "0.0.0.0", "::")
_SECTIONS = ("log", "restapi", "ctl", "postgresql", "watchdog", "pgctl")
_HEADER_NAME = re.compile(r"(?!(?i:connection|content-length|transfer-encoding)$)[-!#$%&'*+.^_`|~0-9A-Za-z]+")
"""A header name (RFC 9110, 5.6.2), except for the headers that say where a response ends."""
_UNSUPPORTED_DCS = {
    "exhibitor": "List ZooKeeper's own servers in zookeeper.hosts.",
    "raft": "Move the cluster to another DCS, such as etcd3, first.",
}
"""Unsupported kinds of DCS, and what to do instead."""
_SERVER_TOKENS = {"original": "Original", "minimal": "Minimal", "productonly": "ProductOnly"}


T = TypeVar("T")


def _fill_section(reader: Reader, section_name: str, section_type: type[T], /, **fields: object) -> T:
    """Builds a typed section. The caller passes as `fields` the values that need special handling.

    Every other field is read from the key of the same name in the section `section_name`, or else keeps its default.
    """
    missing_fields = section_type.__annotations__.keys() - fields
    for key in table.TABLE:
        parent, _, name = key.key_path.rpartition(".")
        if parent == section_name and name in missing_fields and reader.raw(key.key_path) not in (None, ""):
            fields[name] = reader.by_shape(key.key_path, key.shape)
    return section_type(**fields)


def configuration(reader: Reader, *, source: str, run_dir: Callable[[str, str], str], home: str) -> Configuration:
    """Builds all sections of an agent's configuration. The result is valid only if no error was added to `reader`.

    `run_dir` computes the run directory from `pgctl.run_dir` and the data directory. `home` is the default directory of
    pgpass.
    """
    for section in _SECTIONS:
        reader.section(section)  # reports a value that is not a mapping
    postgres_section = postgres(reader, home)
    _warn_of_unused_keys(reader)
    _report_citus(reader)
    return Configuration(
        agent=_build_agent(reader, run_dir, postgres_section.data_dir),
        store=store(reader),
        rest=_build_rest(reader),
        ctl=ctl(reader),
        postgres=postgres_section,
        bootstrap=_build_bootstrap(reader),
        watchdog=_build_watchdog(reader),
        log=_build_log(reader),
        source=source,
        warnings=tuple(dict.fromkeys(_as_sentence(problem) for problem in reader.problems if not problem.error)),
        secrets={
            key.key_path: reader.text(key.key_path)
            for key in table.TABLE
            if key.shape == "secret" and not key.key_path.startswith("postgresql.")
        },
    )


def _as_sentence(problem: Problem) -> str:
    sentence = f"{problem.key_path} {problem.message}"
    return f"{sentence}. {problem.hint.removesuffix('.')}" if problem.hint else sentence


def ctl_configuration(reader: Reader, *, source: str) -> CtlConfiguration:
    """Builds the command line's configuration. It may lack a DCS, but an unusable one is a problem."""
    has_dcs = any(isinstance(reader.raw(kind), Mapping) for kind in table.DCS_SECTIONS)
    superuser = "postgresql.authentication.superuser"
    return CtlConfiguration(
        scope=reader.text("scope"),
        store=store(reader) if has_dcs else None,
        ctl=access_file.read(reader, ctl(reader)),
        source=source,
        api_url=_api_url(reader),
        superuser=(reader.text(f"{superuser}.username"), reader.text(f"{superuser}.password")),
        superuser_certificate=(reader.text(f"{superuser}.sslcert"), reader.text(f"{superuser}.sslkey")),
    )


def store(reader: Reader) -> StoreSection:
    """Builds the section of the DCS. If several are configured the first one is used, and if none is, that is a problem."""
    kinds = [kind for kind in table.DCS_SECTIONS if isinstance(reader.raw(kind), Mapping)]
    if len(kinds) > 1 and "raft" in kinds:
        kinds.remove("raft")  # it is not supported, so any other configured DCS is preferred
    kind = kinds[0] if kinds else ""
    options: Mapping[str, Any] = reader.raw(kind) if kinds else {}
    if not kinds:
        reader.report(
            "etcd3",
            "is missing: no DCS is configured",
            f"Add one section of {', '.join(name for name in table.DCS_SECTIONS if name not in _UNSUPPORTED_DCS)}.",
        )
    if isinstance(reader.raw("zookeeper.exhibitor"), Mapping) and kind == "zookeeper":
        kind = "exhibitor"  # this other way of configuring Exhibitor is refused too
    if kind in _UNSUPPORTED_DCS:
        reader.report(kind, "is not supported", _UNSUPPORTED_DCS[kind])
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
    has_own_account = any(reader.username_and_password("ctl.authentication"))
    key_path = "ctl.authentication" if has_own_account else "restapi.authentication"
    verify = reader.text("ctl.verify").lower()
    if verify not in ("", "ca", "full"):
        reader.report("ctl.verify", f'must be ca or full, not "{verify}"')
    username, password = reader.username_and_password(key_path)
    return _fill_section(
        reader,
        "ctl",
        CtlSection,
        username=username,
        password=password,
        previous_password=reader.text(f"{key_path}.previous_password"),
        cacert=reader.text("ctl.cacert") or reader.text("restapi.cafile"),
        cacert_of_clients=not reader.text("ctl.cacert"),
        verify=verify,
    )


def _api_url(reader: Reader) -> str:
    """Returns the URL of this host's agent, or an empty text if the document names no single address."""
    address = addresses.split(reader.text("restapi.connect_address") or reader.text("restapi.listen"), 8008)
    if address is None:
        return ""
    host, port = address
    if host in _ALL_INTERFACES:
        return ""
    scheme = "https" if reader.text("restapi.certfile") else "http"
    return f"{scheme}://{addresses.join(host, port)}/patroni"


def _build_agent(reader: Reader, choose_run_dir: Callable[[str, str], str], data_dir: str) -> AgentSection:
    name = reader.text("name") or reader.text("postgresql.name")
    if not name:
        reader.report("name", "is missing")
    if "/" in name or name == PLACEHOLDER:
        reader.report("name", f'must not be "{name}"', "Choose a name without slashes that is not reserved.")
    scope = reader.required_text("scope")
    tags_section = reader.section("tags")
    _warn_of_wrong_tags(reader, tags_section)
    for key, reason in postgresql_section.unreadable_values(reader.section("postgresql")):
        reader.report(f"postgresql.{key}", reason, error=False)  # no error: the last release accepts such a file
    run_dir = choose_run_dir(reader.text("pgctl.run_dir"), data_dir)
    if data_dir and f"{run_dir}/".startswith(f"{data_dir.rstrip('/')}/"):
        reader.report("pgctl.run_dir", "must not be inside the data directory", "A clone or rewind would delete its files.")
    return AgentSection(name, scope, run_dir, tags=tags.read(tags_section), site=reader.text("site").strip() or None)


def _warn_of_wrong_tags(reader: Reader, tags_section: Mapping[str, Any]) -> None:
    for sentence in tags.contradictions(tags_section):
        reader.report("tags", sentence, error=False)
    for tag, reason in tags.unreadable(tags_section):
        reader.report(f"tags.{tag}", reason, error=False)


def _build_rest(reader: Reader) -> RestSection:
    listen = reader.address("restapi.listen", 8008)
    if listen is None:
        reader.required_text("restapi.listen")
    host, port = listen or ("", 8008)
    administrator = _read_api_account(reader, "restapi.authentication")
    other_accounts = {level: _read_api_account(reader, f"restapi.{level}") for level in ("operator", "reader")}
    for level, account in other_accounts.items():
        if account.username and not administrator.username:
            reader.report(f"restapi.{level}", "needs restapi.authentication too", "Members log in to each other with it.")
    verify = reader.text("restapi.verify_client", "none").lower()
    if verify not in ("none", "optional", "required"):
        reader.report("restapi.verify_client", f'must be none, optional or required, not "{verify}"')
    server_tokens = reader.text("restapi.server_tokens", "Original")
    if server_tokens.lower() not in _SERVER_TOKENS:
        reader.report("restapi.server_tokens", f'is "{server_tokens}", which is not known: Original is used', error=False)
    return _fill_section(
        reader,
        "restapi",
        RestSection,
        listen_host=host,
        listen_port=port,
        connect_address=_connect_address(reader, "restapi", default_port=8008, listen_hosts=(host,), listen_port=port),
        administrator=administrator,
        **other_accounts,
        verify_client=verify,
        http_extra_headers=_extra_headers(reader, "restapi.http_extra_headers"),
        https_extra_headers=_extra_headers(reader, "restapi.https_extra_headers"),
        server_tokens=_SERVER_TOKENS.get(server_tokens.lower(), "Original"),
        handshake_timeout=_client_timeout(reader, "restapi.handshake_timeout"),
        request_timeout=_client_timeout(reader, "restapi.request_timeout"),
    )


def _client_timeout(reader: Reader, key_path: str) -> int:
    """Reads a timeout of the REST API in seconds. A value out of range is only a warning, because Patroni accepts it."""
    requested = reader.number(key_path, default=CLIENT_TIMEOUT_S, parse=parse_duration)
    seconds = min(max(requested, 1), 3600)
    if seconds != requested:
        reader.report(key_path, f"must be from 1 to 3600 seconds: {seconds} is used", error=False)
    return seconds


def _extra_headers(reader: Reader, key_path: str) -> dict[str, str]:
    """Reads the extra headers of responses. An invalid name is dropped, because clients could not read the response."""
    headers = reader.text_mapping(key_path)
    invalid_names = [name for name in headers if not _HEADER_NAME.fullmatch(name)]
    for name in invalid_names:
        del headers[name]
        reader.report(key_path, f'"{name}" cannot be the name of an extra header, and is left out', error=False)
    return headers


def _read_api_account(reader: Reader, key_path: str) -> Credentials:
    username, password = reader.username_and_password(key_path)
    return Credentials(username, password, previous_password=reader.text(f"{key_path}.previous_password"))


def _connect_address(
    reader: Reader, section: str, default_port: int, listen_hosts: tuple[str, ...], listen_port: int
) -> str:
    """Returns the address at which other members reach this one: the section's `connect_address`, or else its `listen`.

    A `listen` on all interfaces cannot serve as that address, and is reported. The result is empty if `connect_address` is
    invalid, or if neither key has a usable value.
    """
    key_path = f"{section}.connect_address"
    configured = _first_of_several_hosts(reader, key_path, default_port) or reader.address(key_path, default_port)
    if configured is not None:
        return addresses.join(*configured)
    has_listen_address = reader.text(f"{section}.listen") and not reader.has_problem_at(f"{section}.listen")
    if has_listen_address and not reader.text(key_path):
        host = next(iter(listen_hosts), "")
        if not host or host in _ALL_INTERFACES:
            reader.report(key_path, "is missing, and listen names no single address")
        return addresses.join(host, listen_port)
    return ""


def _first_of_several_hosts(reader: Reader, key_path: str, default_port: int) -> tuple[str, int] | None:
    """Returns the first address of a list such as `host1,host2:port`, and adds a warning. Any other value gives None."""
    items = [addresses.split(item.strip(), default_port) for item in reader.text(key_path).split(",")]
    first = items[0]
    last = items[-1]
    if len(items) == 1 or first is None or last is None:
        return None
    host, port = first
    if port == default_port:  # the first host probably names no port, and the one at the end is meant for all hosts
        _, port = last
    reader.report(key_path, f"names {len(items)} hosts: {host} is used", "Name the one where others reach it.", error=False)
    return host, port


def postgres(reader: Reader, home: str) -> PostgresSection:
    """Builds the section `postgresql`. `home` is the default directory of pgpass."""
    hosts, port = _postgres_listen(reader)
    proxy = reader.address("postgresql.proxy_address", 5432)
    data_dir = _absolute(reader.required_text("postgresql.data_dir"))
    return _fill_section(
        reader,
        "postgresql",
        PostgresSection,
        data_dir=data_dir,
        listen_hosts=hosts,
        port=port,
        connect_address=_connect_address(reader, "postgresql", default_port=port, listen_hosts=hosts, listen_port=port),
        proxy_address=addresses.join(*proxy) if proxy else "",
        config_dir=_absolute(reader.text("postgresql.config_dir", data_dir)),
        bin_names=reader.text_mapping("postgresql.bin_name"),
        pgpass=reader.text("postgresql.pgpass", f"{home}/pgpass"),
        superuser=_read_role(reader, "superuser", legacy_key="superuser"),
        replication=_read_role(reader, "replication", legacy_key="replication"),
        rewind=_read_role(reader, "rewind", legacy_key="pg_rewind"),
        pooler=_read_role(reader, "pooler"),
        local=dict(reader.section("postgresql")),
    )


def _absolute(path: str) -> str:
    """Normalizes a path, because PostgreSQL compares paths as text. A missing path stays empty."""
    return os.path.abspath(path) if path else ""


def _postgres_listen(reader: Reader) -> tuple[tuple[str, ...], int]:
    """Returns the hosts and the port of `postgresql.listen`, which is `addr[,addr...]:port`. No address means `*`."""
    key_path = "postgresql.listen"
    *other_hosts, last_item = [item.strip() for item in reader.required_text(key_path).split(",")]
    is_port_only = last_item.startswith(":") and last_item.count(":") == 1
    last_address = addresses.split(f"*{last_item}" if is_port_only else last_item, 5432)
    if last_item and last_address is None:
        reader.report(key_path, f'must be addr[,addr...]:port, not "{reader.text(key_path)}"')
    last_host, port = last_address or ("localhost", 5432)
    return (*(host.strip("[]") for host in other_hosts), last_host), port


def _read_role(reader: Reader, role: str, legacy_key: str = "") -> Credentials:
    """Reads `postgresql.authentication.<role>`, or else `postgresql.<legacy_key>`. Unknown keys in it are dropped."""
    key_path = f"postgresql.authentication.{role}"
    if legacy_key and not reader.section(key_path):
        key_path = f"postgresql.{legacy_key}"
    keywords = reader.text_mapping(key_path)
    return Credentials(
        username=keywords.get("username", ""),
        password=keywords.get("password", ""),
        options={key: keywords[key] for key in table.ROLE_OPTIONS if keywords.get(key)},
        previous_password=keywords.get("previous_password", ""),
    )


def _build_bootstrap(reader: Reader) -> BootstrapSection | None:
    """Builds the section `bootstrap`. It returns None if there is none, and the member then never creates a cluster."""
    section = reader.section("bootstrap")  # also reports a value that is not a mapping
    if not isinstance(reader.raw("bootstrap"), Mapping):
        return None
    custom_methods = {
        name: value
        for name, value in section.items()
        if name != "dcs" and isinstance(value, Mapping) and value.get("command")
    }
    method = reader.text("bootstrap.method", "initdb")
    if method != "initdb" and method not in custom_methods:
        reader.report("bootstrap.method", f'names "{method}", which has no command: initdb is used', error=False)
        method = "initdb"
    if "dcs" in section:
        settings = settings_document.of_new_cluster(reader.section("bootstrap.dcs"))
    else:
        settings = settings_table.NEW_CLUSTER
    if reader.text("site").strip():  # a cluster with sites has further defaults, which `bootstrap.dcs` overrides
        settings = {**settings_table.NEW_WITH_SITES, **settings}
    return BootstrapSection(
        dcs=settings,
        method=method,
        methods=custom_methods,
        initdb=_initdb_options(reader, section),
        pg_hba=tuple(str(line) for line in reader.items("bootstrap.pg_hba") if line is not None),
        post_bootstrap=reader.text("bootstrap.post_bootstrap") or reader.text("bootstrap.post_init"),
    )


def _initdb_options(reader: Reader, bootstrap: Mapping[str, Any]) -> tuple[object, ...]:
    """Reads `bootstrap.initdb` as a list. A mapping becomes one item for each of its keys."""
    options = bootstrap.get("initdb")
    if isinstance(options, Mapping):
        return tuple({key: value} for key, value in options.items())
    return reader.items("bootstrap.initdb")


def _build_watchdog(reader: Reader) -> WatchdogSection:
    mode = reader.text("watchdog.mode").lower()
    if mode not in _WATCHDOG_MODES:
        reader.report("watchdog.mode", f'must be automatic, off or required, not "{mode}": off is used', error=False)
    key_path = "watchdog.safety_margin"
    margin = None  # the watchdog then chooses the margin by the TTL
    if reader.raw(key_path) not in (None, ""):
        # -1 is allowed, and stands for half the TTL.
        margin = reader.number(key_path, default=5, minimum=-1, parse=parse_duration)
    return _fill_section(reader, "watchdog", WatchdogSection, mode=_WATCHDOG_MODES.get(mode, "off"), safety_margin=margin)


def _build_log(reader: Reader) -> LogSection:
    log_format = reader.raw("log.format")
    log_type = reader.text("log.type", "plain").lower()
    if log_type not in ("plain", "json"):
        reader.report("log.type", f'must be plain or json, not "{log_type}"')
    return _fill_section(
        reader,
        "log",
        LogSection,
        type=log_type,
        level=reader.text("log.level", "INFO").upper(),
        format=tuple(log_format) if isinstance(log_format, list) else str(log_format or ""),
        traceback_level=reader.text("log.traceback_level", "ERROR").upper(),
        mode=_log_file_mode(reader),
    )


def _log_file_mode(reader: Reader) -> int | None:
    """Reads `log.mode`, the permissions of log files.

    YAML itself reads 0644 as octal. A string is taken as octal too, and so is 644, which is too large for a decimal mode.
    """
    value = reader.raw("log.mode")
    if value is None or value == "":
        return None
    try:
        is_octal = isinstance(value, str) or int(value) > 0o777
        mode = int(str(value), 8) if is_octal else int(value)
    except (ValueError, TypeError):
        mode = -1  # out of range, so it is reported below
    if not 0 <= mode <= 0o777:
        reader.report("log.mode", f'must be an octal mode from 0 to 0777, not "{value}"')
        return None
    return mode


def _warn_of_unused_keys(reader: Reader) -> None:
    """Warns of keys that are accepted and have no effect."""
    log_format = reader.raw("log.format")
    warning_by_key = {
        key.key_path: f"has no effect: {key.ignored}"
        for key in table.TABLE
        if key.ignored and reader.raw(key.key_path) is not None
    }
    # A cluster-wide setting at the top of the file is not read. Only `postgresql` is also a section of this file.
    warning_by_key |= {
        row.name: _DYNAMIC_SETTING_WARNING
        for row in settings_table.TABLE
        if row.name != "postgresql" and reader.raw(row.name) is not None
    }
    warning_by_key |= {
        f"log.loggers.{name}": "is a logger of Patroni" for name in reader.section("log.loggers") if "patroni" in name
    }
    if reader.text("log.type").lower() != "json":
        unused_fields = [name for name in reader.section("log.static_fields") if f"%({name})" not in str(log_format)]
        warning_by_key |= {
            f"log.static_fields.{name}": "has no effect: log.format does not name it" for name in unused_fields
        }
        if isinstance(log_format, list):
            warning_by_key["log.format"] = "has no effect: a list is for the type json"
    for key_path, warning in warning_by_key.items():
        reader.report(key_path, warning, error=False)


def _report_citus(reader: Reader) -> None:
    """Reports the section `citus`. It is an error if it makes this member a part of a Citus cluster."""
    if reader.raw("citus") is not None:
        is_citus_member = reader.raw("citus.group") is not None and bool(reader.raw("citus.database"))
        reader.report(
            "citus",
            "is not supported",
            "Members of a Citus cluster need an agent that knows its groups.",
            error=is_citus_member,
        )
