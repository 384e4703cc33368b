"""Plans the steps of `pgctl leave` on this host. Pure. No step deletes PostgreSQL's data, or the last copy of a passphrase.

pgctl.yaml is removed last, so that an interrupted run can be continued. A server that is to run on without pgctl is *handed
over* to Debian's tools or to a systemd unit. A parameter `settings` is the text of the postgresql.conf that the agent
wrote.

Debian's tools know a server by its *entry*: a name such as 15/main, with a configuration directory of that name in
/etc/postgresql. `server.entry` is empty for a server that has none. The agent's postgresql.conf includes the operator's own
settings, which are in postgresql.base.conf.
"""

from collections.abc import Collection, Mapping, Sequence

from pgctl.config.layout import Layout
from pgctl.model.features.backups import Ordinal
from pgctl.model.members.member import State
from pgctl.model.server import agent_files
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import show_list
from pgctl.setup.proxy import programs
from pgctl.setup.system.facts import ENTRY_FILES, UNIT_DIR, Server
from pgctl.setup.system.steps import Command, File, SaveCopy, Step, systemctl

STOP_AGENT = systemctl("disable", "--now", "pgctl-agent")._replace(has_own_deadline=True)
STANDALONE_UNIT = "postgresql-standalone.service"
"""The unit that `pgctl leave` writes for a server that has no other."""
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
"""The parameters that make sense only in a cluster, and that a server which runs alone must not keep."""


def set_aside(directory: str, destination: str) -> Step:
    return Command(("mv", "--no-target-directory", directory, destination))


def holders_of_keys(cluster: Cluster, repositories: Collection[Ordinal], name: str) -> list[str]:
    """Returns the other members that are known to have the keys of all these backup repositories.

    `name` is the member that leaves. A member whose keys are wrong or missing reports an error for the repository, so a
    running member without an error has them. That holds only for a repository that has been checked and can be read, also
    with the keys of `name`; otherwise the result is empty.
    """
    states = [cluster.backup.of(ordinal) for ordinal in repositories]  # what the DCS knows of each repository
    if any(not state.checked_at or state.repository_error or name in state.member_errors for state in states):
        return []
    running_members = (member.name for member in cluster.members if member.name != name and member.state == State.RUNNING)
    return [other for other in running_members if not any(other in state.member_errors for state in states)]


def dispose_of_keys(directory: str, holders: Sequence[str], destination: str) -> tuple[Step, str]:
    """Returns the step that removes the `directory` with the keys of the backups, and a sentence that tells the user.

    `holders` are the other members that are known to have the keys. If there are any, the step deletes the directory.
    Otherwise it moves the directory to `destination`, where the next cluster does not replace the keys.
    """
    if holders:
        have = "has" if len(holders) == 1 else "have"
        sentence = f"Its copy of the backups' passphrase is deleted. {show_list(holders)} {have} it too."
        return Command(("rm", "-rf", directory)), sentence
    sentence = (
        f"It may have the last copy of the backups' passphrase, so that moves to {destination}, with the repository's keys. "
        "They unlock all data and passwords: store the passphrase elsewhere, and delete that directory."
    )
    return set_aside(directory, destination), sentence


def remove_files(layout: Layout, pgpass: str, *, watchdog: bool) -> tuple[Step, ...]:
    """Stops etcd, and removes its data and the cluster's secrets. `pgpass` is the agent's password file."""
    files = (layout.ca_key, layout.ca_certificate, layout.key, layout.certificate, layout.request, layout.etcd)
    password_files = (pgpass, programs.auth_file_path(layout), layout.adoption)
    units = ("pgctl-etcd", "pgctl-watchdog") if watchdog else ("pgctl-etcd",)
    return (
        systemctl("disable", "--now", *units),
        Command(("rm", "-rf", f"{layout.etcd_data}/member")),
        Command(("rm", "-f", *files, *password_files, layout.etcd_changed, layout.configuration)),
    )


def release_units(hold_files: Sequence[str]) -> tuple[Step, ...]:
    """Removes the drop-ins by which pgctl has kept other units from starting the server. The units stay disabled."""
    return (Command(("rm", "-f", *hold_files), root=True), systemctl("daemon-reload")) if hold_files else ()


def is_written_by_agent(settings: str) -> bool:
    """Returns whether the agent has written this postgresql.conf."""
    return "written by pgctl-agent" in settings.partition("\n")[0]


def hand_over_to_debian(server: Server, settings: str, layout: Layout) -> tuple[Step, ...]:
    """Makes the stopped server one of Debian's, with the `settings` that the agent wrote last. It does not start it.

    The entry's directory may exist already, from the empty server that Debian's package creates, so its files are saved
    first. pg_createcluster is not used: if it fails, it drops the data.
    """
    entry_dir = server.entry_dir
    data_dir = server.data_dir
    debian_settings = {
        "data_directory": data_dir,
        "hba_file": f"{entry_dir}/pg_hba.conf",
        "ident_file": f"{entry_dir}/pg_ident.conf",
        "external_pid_file": f"/var/run/postgresql/{server.entry.replace('/', '-')}.pid",
        "cluster_name": server.entry,
    }
    kept_settings = _standalone_settings(settings, data_dir, layout, excluded=tuple(debian_settings))
    return (
        Command(("mkdir", "-p", entry_dir)),
        *(SaveCopy(f"{entry_dir}/{name}") for name in (*ENTRY_FILES, BASE_CONF)),
        *_detach(data_dir, layout),
        Command(
            (
                "cp",
                "--remove-destination",
                *(f"{data_dir}/{name}" for name in (BASE_CONF, "pg_hba.conf", "pg_ident.conf")),
                entry_dir,
            )
        ),
        File(server.start_file, "auto\n", 0o644),
        File(
            f"{entry_dir}/postgresql.conf",
            f"include '{BASE_CONF}'\n\n{kept_settings}\n{_assignments(debian_settings)}",
            0o640,
        ),
    )


def hand_over_to_unit(
    server: Server, config_dir: str, settings: str, base_settings: str, layout: Layout
) -> tuple[Step, ...]:
    """Hands the stopped server to its systemd unit, which is written first if it is the standalone one.

    `base_settings` is the text of postgresql.base.conf. It is merged with the agent's `settings` into one postgresql.conf.
    """
    steps: list[Step] = []
    # Otherwise there is nothing to merge: an interrupted run has done that, or the agent has never written the file.
    if is_written_by_agent(settings):
        kept_settings = _standalone_settings(settings, server.data_dir, layout)
        if config_dir != server.data_dir:
            kept_settings += _assignments({"data_directory": server.data_dir})
        merged_text = f"{base_settings}\n# The settings of the former cluster:\n{kept_settings}"
        steps += _detach(server.data_dir, layout)
        steps.append(File(f"{config_dir}/postgresql.conf", merged_text))
        steps.append(Command(("rm", "-f", f"{config_dir}/{BASE_CONF}")))
    if server.unit == STANDALONE_UNIT:
        unit_path = f"{UNIT_DIR}/{server.unit}"
        unit_text = _STANDALONE_UNIT_TEXT.format(
            owner=layout.owner,
            data=_quote_for_systemd(f"PGDATA={config_dir}"),
            pg_ctl=_quote_for_systemd(f"{server.bin_dir}/pg_ctl"),
        )
        steps += [SaveCopy(unit_path, root=True), File(unit_path, unit_text, 0o644, root=True)]
    # A unit that has started its server by pg_ctl may still count as active.
    return (*steps, systemctl("daemon-reload"), systemctl("stop", server.unit))


def start(server: Server) -> tuple[Step, ...]:
    """Starts a server that was handed over, now and at every boot."""
    # Debian starts its servers at boot through the common unit `postgresql`.
    boot_unit = "postgresql" if server.entry else server.unit
    return systemctl("daemon-reload"), systemctl("enable", boot_unit), systemctl("start", server.unit)


def _tls_copies(data_dir: str, layout: Layout) -> dict[str, str]:
    """Maps pgctl's certificates and key to the paths of the server's own copies."""
    names = {layout.certificate: "server.crt", layout.key: "server.key", layout.ca_certificate: "root.crt"}
    return {path: f"{data_dir}/{name}" for path, name in names.items()}


def _detach(data_dir: str, layout: Layout) -> tuple[Step, ...]:
    """Gives the server its own copies of the certificates, and removes the agent's files."""
    copies = _tls_copies(data_dir, layout)
    return (
        *map(SaveCopy, copies.values()),
        *(Command(("cp", "-p", "--remove-destination", old, new)) for old, new in copies.items()),
        Command(("rm", "-f", *(file.path(data_dir) for file in agent_files.OF_MEMBERSHIP))),
    )


def _standalone_settings(settings: str, data_dir: str, layout: Layout, excluded: Sequence[str] = ()) -> str:
    """Returns the assignments of the agent's postgresql.conf that a standalone server keeps, with its own TLS files."""
    dropped_names = (*_CLUSTER_PARAMETERS, *excluded)
    text = ""
    for line in settings.split("\n"):
        name, equals_sign, _ = line.partition(" = ")
        if equals_sign and name not in dropped_names:
            text += f"{line}\n"
    for original, copy in _tls_copies(data_dir, layout).items():
        text = text.replace(_quoted(original), _quoted(copy))
    return text


def _quote_for_systemd(word: str) -> str:
    """Quotes a word of a unit file, so that no path can add a line to it. Source: systemd.syntax(7)."""
    escaped = ""
    for character in word:
        needs_escape = character < " " or character in '\\"'
        escaped += f"\\x{ord(character):02x}" if needs_escape else character
    return '"' + escaped.replace("%", "%%") + '"'


def _assignments(values: Mapping[str, str]) -> str:
    return "".join(f"{name} = {_quoted(value)}\n" for name, value in values.items())


def _quoted(value: str) -> str:
    return "'" + value.replace("\\", "\\\\").replace("'", "''") + "'"
