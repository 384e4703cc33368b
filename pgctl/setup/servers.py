"""Finds the PostgreSQL servers of this host, whoever has packaged them. Changes nothing.

A running server tells of itself by its postmaster.pid and its process. One that is stopped is found by the unit that would
start it. Debian's units do not name their servers, so its list is read too. All of it runs as the cluster's owner, and a
server of another user is only a program that has a port.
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
from pgctl.setup import facts, host
from pgctl.setup.facts import DEBIAN_CONFIG_DIR, HOLD_FILE, UNIT_DIR, Adoptee, Server

Unit = Mapping[str, str]
"""What `systemctl show` prints of one."""

_FIRST_USER_OID = 16384
"""The first OID that PostgreSQL gives to users' objects (FirstNormalObjectId)."""
_PROPERTIES = "Id,User,MainPID,UnitFileState,ExecStart,Environment,EnvironmentFiles"
_ADOPTEE_QUERY = """\
select json_build_object(
    'in_files', (select json_object_agg(lower(name), setting order by seqno) from pg_file_settings where name is not null),
    'options', (select json_object_agg(lower(name), current_setting(name)) from pg_settings where source = 'command line'),
    'files', array[current_setting('config_file'), current_setting('hba_file'), current_setting('ident_file')],
    'listens', current_setting('listen_addresses') <> '',
    'is_standby', pg_is_in_recovery())"""


def read(owner: str) -> tuple[Server, ...]:
    """Returns the servers, with real paths. Several units may name one data directory. Raises PgctlError."""
    units = _read_units() if host.has_systemd() else {}
    described = [
        *map(_read_debian_server, sorted(Path(DEBIAN_CONFIG_DIR).glob("*/*/postgresql.conf"))),
        *(server for unit in units.values() if unit.get("User") == owner and (server := server_of_unit(unit))),
    ]
    servers = []
    for running in _find_running_servers(units, owner):
        same = (each for each in described if each.data_dir == running.data_dir and running.unit in ("", each.unit))
        if known := next(same, None):
            described.remove(known)
        server = (known or running)._replace(port=running.port, socket_dir=running.socket_dir, supervisor=running.supervisor)
        servers.append(server._replace(is_running=True))
    return (*servers, *described)


def hold_files() -> list[str]:
    """Returns the drop-ins by which pgctl holds units back."""
    return sorted(map(str, Path(UNIT_DIR).glob(f"*.service.d/{HOLD_FILE}")))


def _read_units() -> dict[str, Unit]:
    """Returns the services that run or are enabled, and the disabled ones that may belong to PostgreSQL."""
    held = [path.parent.name.removesuffix(".d") for path in map(Path, hold_files())]
    packaged = [
        path.name for place in (UNIT_DIR, "/usr/lib/systemd/system") for path in Path(place).glob("postgres*[!@].service")
    ]
    with privileges.as_root():  # others need D-Bus, which a minimal system lacks
        shown = host.run(("systemctl", "show", "--all", f"--property={_PROPERTIES}", "--", "*.service", *held, *packaged))
    units = (dict(re.findall(r"(?m)^(\w+)=(.*)", block)) for block in shown.split("\n\n"))
    return {unit["Id"]: unit for unit in units if "Id" in unit}


def _find_running_servers(units: Mapping[str, Unit], owner: str) -> Iterator[Server]:
    """Yields each process whose working directory has a postmaster.pid that names it."""
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError, ValueError):
            if process.stat().st_uid != os.geteuid() or not (process / "cwd/postmaster.pid").is_file():
                continue
            pid, _, _, port, socket_dir, *_ = os.fsdecode((process / "cwd/postmaster.pid").read_bytes()).split("\n")
            if pid != process.name:
                continue
            bin_dir = os.path.dirname(os.readlink(process / "exe"))
            server = Server(os.readlink(process / "cwd"), int(port), bin_dir, is_running=True, socket_dir=socket_dir)
            groups = re.findall(r"(?m)/([^/\n]+\.service)$", (process / "cgroup").read_text("utf-8"))
            unit = units.get(groups[-1]) if groups else None
            if unit is None:
                yield server
            elif _runs_only_postmaster(unit, pid, owner):
                yield server._replace(unit=unit["Id"], starts_at_boot=_is_enabled(unit))
            else:  # without PAM's help, what a person starts by hand stays in the unit of sshd
                yield server._replace(supervisor="" if unit["Id"].startswith("ssh") else unit["Id"])


def _runs_only_postmaster(unit: Unit, pid: str, owner: str) -> bool:
    """Returns whether the unit runs only this postmaster: directly, by pg_ctl, or by a shell script."""
    main = unit.get("MainPID", "0")
    if main == pid:
        return True
    if unit.get("User") != owner or unit["Id"] == "pgctl-agent.service":
        return False
    return main == "0" or os.path.basename(os.path.realpath(f"/proc/{main}/exe")) in ("sh", "dash", "bash")


def _is_enabled(unit: Unit) -> bool:
    return unit.get("UnitFileState") == "enabled"


def server_of_unit(unit: Unit) -> Server | None:
    """Returns the server that this unit starts; None if its command does not show one."""
    start = re.search(r"path=(.*?)/(?:postgres|postmaster|pg_ctl) ; argv\[\]=(.*?) ; ", unit.get("ExecStart", ""))
    if start is None:
        return None
    variables = _read_environment(unit)

    def option(names: str, default: str = "") -> str:
        given = re.search(rf" (?:{names})(\S+)", start[2])
        return re.sub(r"\$\{?(\w+)\}?", lambda name: variables.get(name[1], ""), given[1]) if given else default

    directory = option("-D ?|--pgdata[= ]", variables.get("PGDATA", ""))
    if not directory:
        return None
    config_file = option("(?:--|-c ?)config[-_]file=", f"{directory}/postgresql.conf")
    default_port = variables.get("PGPORT", "5432")

    def setting(name: str, default: str) -> str:
        with suppress(PgctlError):  # there are no data yet
            words = (f"{start[1]}/postgres", "-C", name, "-D", directory, f"--config-file={config_file}")
            return host.run(("env", f"PGPORT={default_port}", *words)).strip()
        return default

    port = option("-p ?|(?:--|-c ?)port=") or setting("port", default_port)
    data_dir = os.path.realpath(setting("data_directory", directory))
    server = Server(
        data_dir, int(port) if port.isdigit() else 5432, os.path.realpath(start[1]), unit["Id"], _is_enabled(unit)
    )
    return server._replace(has_user_data=os.path.exists(f"{data_dir}/PG_VERSION"))


def _read_environment(unit: Unit) -> dict[str, str]:
    variables: dict[str, str] = {}
    with suppress(ValueError, OSError):
        variables.update(each.partition("=")[::2] for each in shlex.split(unit.get("Environment", "")))
        if path := unit.get("EnvironmentFiles", "").rpartition(" (")[0]:
            text = Path(path).read_text("utf-8", "surrogateescape")
            variables.update(re.findall(r"""(?m)^\s*(\w+)=["']?(.*?)["']?[ \t]*$""", text))
    return variables


def _read_debian_server(path: Path) -> Server:
    with explained(f"cannot read {path}"):
        text = path.read_text(encoding="utf-8", errors="replace")

    def setting(name: str) -> str:
        found = re.findall(rf"(?m)^\s*{name}\s*=?\s*(?:'((?:[^'\n]|'')*)'|([^'#\s]+))", text)
        return "".join(found[-1]).replace("''", "'") if found else ""

    entry = "/".join(path.parts[-3:-1])
    port = setting("port")
    data_dir = os.path.realpath(setting("data_directory") or f"/var/lib/postgresql/{entry}")
    words = [line.split("#")[0].strip() for line in (host.text_of(str(path.with_name("start.conf"))) or "").splitlines()]
    starts = next(filter(None, words), "auto") == "auto"
    with privileges.as_root():  # only lists names; a server of another user must not look empty
        used = _has_user_objects(Path(data_dir))
    return facts.debian_server(entry, int(port) if port.isdigit() else 5432, data_dir)._replace(
        starts_at_boot=starts, has_user_data=used
    )


def _has_user_objects(data: Path) -> bool:
    """Whether there is more in a data directory than initdb made: a database, a table, or a tablespace."""
    names = [entry.name for place in ("base", "base/*") for entry in data.glob(f"{place}/*")]
    numbers = [int(found.group()) for name in names if (found := re.match(r"\d+", name))]
    return any(number >= _FIRST_USER_OID for number in numbers) or any(data.glob("pg_tblspc/*"))


def read_adoptee(server: Server) -> Adoptee:
    """Asks a running server for its settings and its files."""
    try:
        answer = json_values.fields(json_values.load(host.run(server.psql("-Atc", _ADOPTEE_QUERY))))
        files = json_values.texts(answer.get("files"))
        if not files:
            raise PgctlError("its answer cannot be read")
        with explained(f"cannot read {files[1]}"):
            pg_hba = Path(files[1]).read_text("utf-8", "replace")
    except PgctlError as error:
        return Adoptee(server, error.detail or error.message)
    settings = {**json_values.fields(answer.get("in_files")), **json_values.fields(answer.get("options"))}
    return Adoptee(
        server,
        parameters={name: str(value) for name, value in settings.items()},
        pg_hba=pg_hba,
        files=tuple(f"{os.path.realpath(os.path.dirname(path))}/{os.path.basename(path)}" for path in files),
        is_standby=json_values.flag(answer.get("is_standby")),
        listens=json_values.flag(answer.get("listens")),
        read_only=tuple(place for place in dict.fromkeys(map(os.path.dirname, files[:2])) if not os.access(place, os.W_OK)),
    )
