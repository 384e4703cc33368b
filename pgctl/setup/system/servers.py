"""Finds the PostgreSQL servers of this host, whoever has packaged them. Changes nothing.

A running server is found by its process and its postmaster.pid. A stopped one is found by the systemd unit that would start
it. Debian's units do not name a data directory, so Debian's list of servers in /etc/postgresql is read too.

This code runs as the cluster's owner. A running server of another user is not recognized, and shows only as a taken port.
"""

import os
import re
import shlex
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from pgctl.config import privileges
from pgctl.model.values import json_values
from pgctl.primitives.errors import PgctlError, explained
from pgctl.setup.system import facts, host
from pgctl.setup.system.facts import DEBIAN_CONFIG_DIR, HOLD_FILE, UNIT_DIR, Adoptee, Server

Unit = Mapping[str, str]
"""The properties of a systemd unit, as `systemctl show` prints them."""

_FIRST_USER_OID = 16384
"""The first OID that PostgreSQL gives to users' objects (FirstNormalObjectId)."""
_PROPERTIES = "Id,User,MainPID,UnitFileState,ExecStart,Environment,EnvironmentFiles"
_START_COMMAND = r"path=(.*?)/(?:postgres|postmaster|pg_ctl) ; argv\[\]=(.*?) ; "
"""Matches the directory and the command line in an ExecStart such as `{ path=/bin/pg_ctl ; argv[]=/bin/pg_ctl start ; `."""
_VARIABLE_REFERENCE = r"\$\{?(\w+)\}?"
"""Matches $PGDATA and ${PGDATA}."""
_VARIABLE_ASSIGNMENT = r"""(?m)^\s*(\w+)=["']?(.*?)["']?[ \t]*$"""
"""Matches the name and the value in a line such as `PGDATA="/srv/data"`."""
_SERVICE_IN_CGROUP = r"(?m)/([^/\n]+\.service)$"
"""Matches the unit in a line such as `0::/system.slice/postgresql.service`."""
_ADOPTEE_QUERY = """\
select json_build_object(
    'in_files', (select json_object_agg(lower(name), setting order by seqno) from pg_file_settings where name is not null),
    'options', (select json_object_agg(lower(name), current_setting(name)) from pg_settings where source = 'command line'),
    'files', array[current_setting('config_file'), current_setting('hba_file'), current_setting('ident_file')],
    'listens', current_setting('listen_addresses') <> '',
    'is_standby', pg_is_in_recovery())"""


def read(owner: str) -> tuple[Server, ...]:
    """Returns the servers, the running ones first. Raises PgctlError.

    Symbolic links in their paths are resolved. Several units may name one data directory, and each counts as a server.
    """
    units = _read_units() if host.has_systemd() else {}
    configured_servers = [_read_debian_server(path) for path in sorted(Path(DEBIAN_CONFIG_DIR).glob("*/*/postgresql.conf"))]
    for unit in units.values():
        if unit.get("User") == owner and (server := server_of_unit(unit)):
            configured_servers.append(server)
    running_servers = []
    for process in _find_running_servers(units, owner):
        # A running server that is also configured is listed once, with the port that it really has.
        configured = next((server for server in configured_servers if _is_same_server(server, process)), None)
        if configured is not None:
            configured_servers.remove(configured)
        server = configured or process
        running_servers.append(
            server._replace(is_running=True, port=process.port, socket_dir=process.socket_dir, supervisor=process.supervisor)
        )
    return (*running_servers, *configured_servers)


def _is_same_server(configured: Server, running: Server) -> bool:
    return configured.data_dir == running.data_dir and running.unit in ("", configured.unit)


def hold_files() -> list[str]:
    """Returns the paths of the drop-ins by which pgctl keeps other units from starting a server on the cluster's data."""
    return sorted(map(str, Path(UNIT_DIR).glob(f"*.service.d/{HOLD_FILE}")))


def _read_units() -> dict[str, Unit]:
    """Returns the services that run or are enabled, and the disabled ones that may belong to PostgreSQL."""
    held_back_units = [path.parent.name.removesuffix(".d") for path in map(Path, hold_files())]
    # The pattern leaves out templates such as postgresql@.service, which `systemctl show` cannot describe.
    postgres_units = [
        path.name
        for directory in (UNIT_DIR, "/usr/lib/systemd/system")
        for path in Path(directory).glob("postgres*[!@].service")
    ]
    with privileges.as_root():  # others need D-Bus, which a minimal system lacks
        output = host.run(
            ("systemctl", "show", "--all", f"--property={_PROPERTIES}", "--", "*.service", *held_back_units, *postgres_units)
        )
    units = (dict(re.findall(r"(?m)^(\w+)=(.*)", block)) for block in output.split("\n\n"))
    return {unit["Id"]: unit for unit in units if "Id" in unit}


def _find_running_servers(units: Mapping[str, Unit], owner: str) -> Iterator[Server]:
    """Yields a server for each postmaster: a process whose working directory has a postmaster.pid with its own id."""
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError, ValueError):
            if process.stat().st_uid != os.geteuid() or not (process / "cwd/postmaster.pid").is_file():
                continue
            # The file's lines begin with the process id, the data directory, the start time, the port and the socket's
            # directory.
            pid, _, _, port, socket_dir, *_ = os.fsdecode((process / "cwd/postmaster.pid").read_bytes()).split("\n")
            if pid != process.name:  # a child of the postmaster, which has the same working directory
                continue
            bin_dir = os.path.dirname(os.readlink(process / "exe"))
            server = Server(os.readlink(process / "cwd"), int(port), bin_dir, is_running=True, socket_dir=socket_dir)
            unit_names = re.findall(_SERVICE_IN_CGROUP, (process / "cgroup").read_text("utf-8"))
            unit = units.get(unit_names[-1]) if unit_names else None
            yield _with_unit(server, unit, pid, owner)


def _with_unit(server: Server, unit: Unit | None, pid: str, owner: str) -> Server:
    """Returns the server with the unit that its postmaster runs in, as its own unit or as that of its supervisor."""
    if unit is None:  # started by hand
        return server
    if _runs_only_postmaster(unit, pid, owner):
        return server._replace(unit=unit["Id"], starts_at_boot=_is_enabled(unit))
    if unit["Id"].startswith("ssh"):  # without PAM, a server that was started by hand stays in the unit of sshd
        return server
    return server._replace(supervisor=unit["Id"])


def _runs_only_postmaster(unit: Unit, pid: str, owner: str) -> bool:
    """Returns whether the unit runs only this postmaster: directly, by pg_ctl, or by a shell script."""
    main_pid = unit.get("MainPID", "0")
    if main_pid == pid:  # the unit runs postgres directly
        return True
    # pgctl's agent, or a program of another user, has started the server as only a part of its work.
    if unit.get("User") != owner or unit["Id"] == "pgctl-agent.service":
        return False
    # systemd shows the main process as 0 if it has ended, as pg_ctl does once the server has started.
    return main_pid == "0" or os.path.basename(os.path.realpath(f"/proc/{main_pid}/exe")) in ("sh", "dash", "bash")


def _is_enabled(unit: Unit) -> bool:
    return unit.get("UnitFileState") == "enabled"


def server_of_unit(unit: Unit) -> Server | None:
    """Returns the server that this unit starts; None if its command does not show one."""
    start_command = re.search(_START_COMMAND, unit.get("ExecStart", ""))
    if start_command is None:
        return None
    bin_dir, command_line = start_command.groups()
    environment = _read_environment(unit)

    def option_value(spellings: str, default: str = "") -> str:
        """Returns an option of the command line, with variables expanded. `spellings` is a pattern of its names."""
        option = re.search(rf" (?:{spellings})(\S+)", command_line)
        if option is None:
            return default
        return re.sub(_VARIABLE_REFERENCE, lambda reference: environment.get(reference[1], ""), option[1])

    directory = option_value("-D ?|--pgdata[= ]", environment.get("PGDATA", ""))
    if not directory:
        return None
    config_file = option_value("(?:--|-c ?)config[-_]file=", f"{directory}/postgresql.conf")
    default_port = environment.get("PGPORT", "5432")

    def read_setting(name: str, default: str) -> str:
        """Asks `postgres -C` for a setting. That fails if there are no data yet."""
        with suppress(PgctlError):
            command = (f"{bin_dir}/postgres", "-C", name, "-D", directory, f"--config-file={config_file}")
            return host.run(("env", f"PGPORT={default_port}", *command)).strip()
        return default

    port = option_value("-p ?|(?:--|-c ?)port=") or read_setting("port", default_port)
    data_dir = os.path.realpath(read_setting("data_directory", directory))
    return Server(
        data_dir,
        port=int(port) if port.isdigit() else 5432,
        bin_dir=os.path.realpath(bin_dir),
        unit=unit["Id"],
        starts_at_boot=_is_enabled(unit),
        has_user_data=os.path.exists(f"{data_dir}/PG_VERSION"),
    )


def _read_environment(unit: Unit) -> dict[str, str]:
    """Returns the variables that the unit sets, by itself and by its environment file."""
    variables: dict[str, str] = {}
    with suppress(ValueError, OSError):
        for assignment in shlex.split(unit.get("Environment", "")):
            name, _, value = assignment.partition("=")
            variables[name] = value
        path = unit.get("EnvironmentFiles", "").rpartition(" (")[0]  # such as "/etc/default/db (ignore_errors=no)"
        if path:
            text = Path(path).read_text("utf-8", "surrogateescape")
            variables.update(re.findall(_VARIABLE_ASSIGNMENT, text))
    return variables


def _read_debian_server(config_file: Path) -> Server:
    """Returns the server that a file such as /etc/postgresql/15/main/postgresql.conf configures."""
    with explained(f"cannot read {config_file}"):
        text = config_file.read_text(encoding="utf-8", errors="replace")
    entry = "/".join(config_file.parts[-3:-1])
    port = _last_value(text, "port")
    data_dir = os.path.realpath(_last_value(text, "data_directory") or f"/var/lib/postgresql/{entry}")
    starts_at_boot = _read_start_mode(config_file.with_name("start.conf")) == "auto"
    with privileges.as_root():  # only lists names; a server of another user must not look empty
        has_user_data = _has_user_objects(Path(data_dir))
    server = facts.debian_server(entry, int(port) if port.isdigit() else 5432, data_dir)
    return server._replace(starts_at_boot=starts_at_boot, has_user_data=has_user_data)


def _last_value(config_text: str, name: str) -> str:
    """Returns the value in the last line such as `port = 5432` or `data_directory = '/srv/db'`; empty without one."""
    assignments = re.findall(rf"(?m)^\s*{name}\s*=?\s*(?:'((?:[^'\n]|'')*)'|([^'#\s]+))", config_text)
    if not assignments:
        return ""
    quoted_value, bare_value = assignments[-1]
    return str(quoted_value or bare_value).replace("''", "'")


def _read_start_mode(start_file: Path) -> str:
    """Returns the word in Debian's start.conf: auto, which is the default, manual or disabled."""
    for line in (host.text_of(str(start_file)) or "").splitlines():
        if mode := line.split("#")[0].strip():
            return mode
    return "auto"


def _has_user_objects(data_dir: Path) -> bool:
    """Returns whether a data directory has more than initdb made: a database, a table, or a tablespace."""
    databases_and_relations = [*data_dir.glob("base/*"), *data_dir.glob("base/*/*")]
    oids = [int(digits.group()) for path in databases_and_relations if (digits := re.match(r"\d+", path.name))]
    return any(oid >= _FIRST_USER_OID for oid in oids) or any(data_dir.glob("pg_tblspc/*"))


def read_adoptee(server: Server) -> Adoptee:
    """Asks a running server for its settings and its files."""
    try:
        answer = json_values.fields(json_values.load(host.run(server.psql("-Atc", _ADOPTEE_QUERY))))
        files = json_values.texts(answer.get("files"))
        if not files:
            raise PgctlError("its answer cannot be read")
        hba_file = files[1]
        with explained(f"cannot read {hba_file}"):
            pg_hba = Path(hba_file).read_text("utf-8", "replace")
    except PgctlError as error:
        return Adoptee(server, error=error.detail or error.message)
    settings = {**json_values.fields(answer.get("in_files")), **json_values.fields(answer.get("options"))}
    directories_to_write = dict.fromkeys(map(os.path.dirname, files[:2]))  # those of config_file and hba_file
    return Adoptee(
        server,
        parameters={name: str(value) for name, value in settings.items()},
        pg_hba=pg_hba,
        files=tuple(f"{os.path.realpath(os.path.dirname(path))}/{os.path.basename(path)}" for path in files),
        is_standby=json_values.flag(answer.get("is_standby")),
        listens=json_values.flag(answer.get("listens")),
        read_only=tuple(directory for directory in directories_to_write if not os.access(directory, os.W_OK)),
    )
