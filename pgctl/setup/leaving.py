"""The steps of `pgctl leave` on this host. Pure. No step deletes PostgreSQL's data, or the last copy of a passphrase.

The agent's configuration goes last, so that an interrupted run is continued.
"""

from collections.abc import Collection, Mapping, Sequence

from pgctl.config.layout import Layout
from pgctl.model.features.backups import Ordinal
from pgctl.model.members.member import State
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import show_list
from pgctl.setup.facts import ENTRY_FILES, UNIT_DIR, Server
from pgctl.setup.proxy import programs
from pgctl.setup.steps import Command, File, SaveCopy, Step, systemctl

STOP_AGENT = systemctl("disable", "--now", "pgctl-agent")._replace(has_own_deadline=True)
STANDALONE_UNIT = "postgresql-standalone.service"
_STANDALONE_UNIT_TEXT = """\
# Written by `pgctl leave`. It needs nothing of pgctl, and is yours to change.
[Unit]
Description=PostgreSQL
Wants=network-online.target
After=network-online.target

[Service]
Type=forking
User={owner}
Environment={data}
Environment=PGCTLTIMEOUT=86400 PG_OOM_ADJUST_FILE=/proc/self/oom_score_adj PG_OOM_ADJUST_VALUE=0
ExecStart={pg_ctl} start --silent
ExecReload={pg_ctl} reload --silent
KillMode=mixed
KillSignal=SIGINT
TimeoutSec=infinity
OOMScoreAdjust=-900
OOMPolicy=continue

[Install]
WantedBy=multi-user.target
"""
BASE_CONF = "postgresql.base.conf"
_CLUSTER_PARAMETERS = ("synchronous_standby_names", "synchronized_standby_slots", "cluster_name")
_AGENT_FILES = (
    "patroni.dynamic.json",
    "patroni.dynamic.since",
    "pgctl.promotion.json",
    "pgctl.names.json",
    "pgctl.resetwal.json",
    "pgctl.held-back",
    "pgctl.parameters.json",
)


def set_aside(data_dir: str, kept: str) -> Step:
    return Command(("mv", "--no-target-directory", data_dir, kept))


def holders_of_keys(cluster: Cluster, own: Collection[Ordinal], name: str) -> list[str]:
    """Returns the other members that have the keys of all repositories of which the member `name` has them.

    That is known only for a repository that the cluster uses and can read: a member with other keys, or none, reports it.
    """
    states = [cluster.backup.of(ordinal) for ordinal in own]
    if any(not state.checked_at or state.repository_error or name in state.member_errors for state in states):
        return []
    others = (each.name for each in cluster.members if each.name != name and each.state == State.RUNNING)
    return [other for other in others if not any(other in state.member_errors for state in states)]


def dispose_of_keys(directory: str, holders: Sequence[str], kept: str) -> tuple[Step, str]:
    """Returns the step that deletes the keys of the backups, and a sentence about it.

    If no other member is known to have them, it moves them to `kept`, where the next cluster does not replace them.
    """
    if holders:
        have = "has" if len(holders) == 1 else "have"
        sentence = f"Its copy of the backups' passphrase is deleted. {show_list(holders)} {have} it too."
        return Command(("rm", "-rf", directory)), sentence
    return set_aside(directory, kept), (
        f"It may have the last copy of the backups' passphrase, so that moves to {kept}, with the repository's keys. "
        "They unlock all data and passwords: store the passphrase elsewhere, and delete that directory."
    )


def remove_files(layout: Layout, pgpass: str, *, watchdog: bool) -> tuple[Step, ...]:
    """Stops etcd, and removes its data and the cluster's secrets. `pgpass` is the agent's password file."""
    files = (layout.ca_key, layout.ca_certificate, layout.key, layout.certificate, layout.request, layout.etcd)
    passwords = (pgpass, programs.auth_file_path(layout), layout.adoption)
    return (
        systemctl("disable", "--now", "pgctl-etcd", *(("pgctl-watchdog",) if watchdog else ())),
        Command(("rm", "-rf", f"{layout.etcd_data}/member")),
        Command(("rm", "-f", *files, *passwords, layout.etcd_changed, layout.configuration)),
    )


def release_units(hold_files: Sequence[str]) -> tuple[Step, ...]:
    """Lets the units that were held back be started again. They stay disabled."""
    return (Command(("rm", "-f", *hold_files), root=True), systemctl("daemon-reload")) if hold_files else ()


def is_written_by_agent(settings: str) -> bool:
    """Returns whether the agent has written this postgresql.conf."""
    return "written by pgctl-agent" in settings.partition("\n")[0]


def hand_over_to_debian(server: Server, settings: str, layout: Layout) -> tuple[Step, ...]:
    """Makes the stopped server one of Debian's, with the `settings` that the agent wrote last. It does not start it.

    The entry may be that of Debian's empty server. pg_createcluster is not used: if it fails, it drops the data.
    """
    entry = server.entry_dir
    data = server.data_dir
    places = {
        "data_directory": data,
        "hba_file": f"{entry}/pg_hba.conf",
        "ident_file": f"{entry}/pg_ident.conf",
        "external_pid_file": f"/var/run/postgresql/{server.entry.replace('/', '-')}.pid",
        "cluster_name": server.entry,
    }
    own = _standalone_settings(settings, data, layout, but=tuple(places))
    return (
        Command(("mkdir", "-p", entry)),
        *(SaveCopy(f"{entry}/{name}") for name in (*ENTRY_FILES, BASE_CONF)),
        *_detach(data, layout),
        Command(
            (
                "cp",
                "--remove-destination",
                *(f"{data}/{name}" for name in (BASE_CONF, "pg_hba.conf", "pg_ident.conf")),
                entry,
            )
        ),
        File(server.start_file, "auto\n", 0o644),
        File(f"{entry}/postgresql.conf", f"include '{BASE_CONF}'\n\n{own}\n{_assignments(places)}", 0o640),
    )


def hand_over_to_unit(server: Server, config_dir: str, settings: str, base: str, layout: Layout) -> tuple[Step, ...]:
    """Hands the stopped server to its unit, with one postgresql.conf of `base` and the agent's `settings`."""
    steps: list[Step] = []
    if is_written_by_agent(settings):
        place = {} if config_dir == server.data_dir else {"data_directory": server.data_dir}
        own = _standalone_settings(settings, server.data_dir, layout) + _assignments(place)
        steps += _detach(server.data_dir, layout)
        steps.append(File(f"{config_dir}/postgresql.conf", f"{base}\n# The settings of the former cluster:\n{own}"))
        steps.append(Command(("rm", "-f", f"{config_dir}/{BASE_CONF}")))
    if server.unit == STANDALONE_UNIT:
        pg_ctl = _quote_for_systemd(f"{server.bin_dir}/pg_ctl")
        text = _STANDALONE_UNIT_TEXT.format(
            owner=layout.owner, data=_quote_for_systemd(f"PGDATA={config_dir}"), pg_ctl=pg_ctl
        )
        steps += [
            SaveCopy(f"{UNIT_DIR}/{server.unit}", root=True),
            File(f"{UNIT_DIR}/{server.unit}", text, 0o644, root=True),
        ]
    # A unit that has started its server by pg_ctl may still count as active.
    return (*steps, systemctl("daemon-reload"), systemctl("stop", server.unit))


def start(server: Server) -> tuple[Step, ...]:
    at_boot = "postgresql" if server.entry else server.unit
    return systemctl("daemon-reload"), systemctl("enable", at_boot), systemctl("start", server.unit)


def _tls_copies(data_dir: str, layout: Layout) -> dict[str, str]:
    names = {layout.certificate: "server.crt", layout.key: "server.key", layout.ca_certificate: "root.crt"}
    return {path: f"{data_dir}/{name}" for path, name in names.items()}


def _detach(data_dir: str, layout: Layout) -> tuple[Step, ...]:
    """Gives the server its own copies of the certificates, and removes the agent's files."""
    copies = _tls_copies(data_dir, layout)
    return (
        *map(SaveCopy, copies.values()),
        *(Command(("cp", "-p", "--remove-destination", old, new)) for old, new in copies.items()),
        Command(("rm", "-f", *(f"{data_dir}/{name}" for name in _AGENT_FILES))),
    )


def _standalone_settings(settings: str, data_dir: str, layout: Layout, but: Sequence[str] = ()) -> str:
    """Returns the assignments of the agent's postgresql.conf that a server on its own keeps."""
    dropped = (*_CLUSTER_PARAMETERS, *but)
    own = "".join(f"{line}\n" for line in settings.split("\n") if " = " in line and line.partition(" = ")[0] not in dropped)
    for old, new in _tls_copies(data_dir, layout).items():
        own = own.replace(_quoted(old), _quoted(new))
    return own


def _quote_for_systemd(word: str) -> str:
    """Quotes a word of a unit file, so that no path can add a line to it. Source: systemd.syntax(7)."""
    escaped = "".join(f"\\x{ord(each):02x}" if each < " " or each in '\\"' else each for each in word)
    return '"' + escaped.replace("%", "%%") + '"'


def _assignments(values: Mapping[str, str]) -> str:
    return "".join(f"{name} = {_quoted(value)}\n" for name, value in values.items())


def _quoted(value: str) -> str:
    return "'" + value.replace("\\", "\\\\").replace("'", "''") + "'"
