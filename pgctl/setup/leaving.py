"""The steps of `pgctl leave` on this host. Pure. No step deletes PostgreSQL's data.

The agent's configuration goes last, so that an interrupted run is continued.
"""

from collections.abc import Mapping

from pgctl.config.layout import Layout
from pgctl.setup.facts import ENTRY_FILES, RETIRED, DebianServer
from pgctl.setup.steps import Command, File, Step, systemctl

STOP_AGENT = systemctl("disable", "--now", "pgctl-agent")._replace(has_own_deadline=True)
_OF_THE_CLUSTER = ("synchronous_standby_names", "synchronized_standby_slots", "hba_file", "ident_file", "cluster_name")
_OF_THE_AGENT = (
    "patroni.dynamic.json",
    "patroni.dynamic.since",
    "pgctl.promotion.json",
    "pgctl.names.json",
    "pgctl.parameters.json",
)


def set_aside(data_dir: str, kept: str) -> Step:
    return Command(("mv", "--no-target-directory", data_dir, kept))


def remove_files(layout: Layout, pgpass: str, *, watchdog: bool) -> tuple[Step, ...]:
    """Stops etcd, and removes its data and the cluster's secrets. `pgpass` is the agent's password file."""
    files = (layout.ca_key, layout.ca_certificate, layout.key, layout.certificate, layout.request, layout.etcd)
    return (
        systemctl("disable", "--now", "pgctl-etcd", *(("pgctl-watchdog",) if watchdog else ())),
        Command(("rm", "-rf", f"{layout.etcd_data}/member")),
        Command(("rm", "-f", *files, pgpass, layout.etcd_changed, layout.configuration)),
    )


def to_debian(server: DebianServer, settings: str, layout: Layout, *, replaces: bool) -> tuple[Step, ...]:
    """Makes the stopped server one of Debian's, with the `settings` that the agent wrote last. It does not start it.

    With `replaces`, the entry of Debian's empty server has that name, and its files are saved. pg_createcluster is not used:
    if it fails, it drops the data.
    """
    entry, data = server.directory, server.data_dir
    tls = {
        layout.certificate: f"{data}/server.crt",
        layout.key: f"{data}/server.key",
        layout.ca_certificate: f"{data}/root.crt",
    }
    lines = [line for line in settings.splitlines() if " = " in line and line.partition(" = ")[0] not in _OF_THE_CLUSTER]
    own = "".join(f"{line}\n" for line in lines)
    for old, new in tls.items():
        own = own.replace(_quoted(old), _quoted(new))
    places = {
        "data_directory": data,
        "hba_file": server.hba_file,
        "ident_file": f"{entry}/pg_ident.conf",
        "external_pid_file": f"/var/run/postgresql/{server.name.replace('/', '-')}.pid",
        "cluster_name": server.name,
    }
    return (
        Command(("mkdir", "-p", entry)),
        *(Command(("cp", f"{entry}/{name}", f"{entry}/{name}{RETIRED}")) for name in ENTRY_FILES if replaces),
        *(Command(("cp", "-p", old, new)) for old, new in tls.items()),
        Command(
            (
                "cp",
                "--remove-destination",
                *(f"{data}/{name}" for name in ("postgresql.base.conf", "pg_hba.conf", "pg_ident.conf")),
                entry,
            )
        ),
        File(server.start_file, "auto\n", 0o644),
        File(f"{entry}/postgresql.conf", f"include 'postgresql.base.conf'\n\n{own}\n{_assignments(places)}", 0o640),
        Command(("rm", "-f", *(f"{data}/{name}" for name in _OF_THE_AGENT))),
    )


def start(server: DebianServer) -> tuple[Step, ...]:
    return systemctl("daemon-reload"), systemctl("enable", "postgresql"), systemctl("start", server.unit)


def _assignments(values: Mapping[str, str]) -> str:
    return "".join(f"{name} = {_quoted(value)}\n" for name, value in values.items())


def _quoted(value: str) -> str:
    return "'" + value.replace("\\", "\\\\").replace("'", "''") + "'"
