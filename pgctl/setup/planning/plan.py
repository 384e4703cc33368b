"""Plans the steps that make a host a member, once `obstacles` has found none. Pure.

To *hold back* a server is to keep Debian's tools and its own systemd unit from starting it, so that only the agent does.
This module also has the steps of `pgctl reset-votes`, which rebuilds etcd from one host.

A server has an `entry`, such as 15/main, if Debian's tools manage it. The *adoptee* is an existing server that becomes the
first member. A host *is configured* once an earlier run has written its pgctl.yaml.
"""

import os
from collections.abc import Callable, Iterator

from pgctl.config.layout import Layout
from pgctl.model.server import agent_files
from pgctl.model.values import pg_syntax
from pgctl.setup.certificates import ca
from pgctl.setup.files import configuration, defaults
from pgctl.setup.files.configuration import Member
from pgctl.setup.planning import obstacles
from pgctl.setup.system.facts import ETCD_LINK, LOG_DIR, Adoptee, Host, Needs, Server
from pgctl.setup.system.steps import Command, File, SaveCopy, Step, edit_file, systemctl

START_ETCD = systemctl("enable", "--now", "pgctl-etcd")
STOP_ETCD = systemctl("stop", "pgctl-etcd")
START_AGENT = systemctl("enable", "--now", "pgctl-agent")
RELOAD_AGENT = systemctl("try-reload-or-restart", "pgctl-agent")
RELOAD_UNITS = systemctl("daemon-reload")
SUPERUSER_OF_ADOPTED = "pgctl"
_DISABLED_START_CONF = "# pgctl-agent runs this host's server. To have this one back: auto, on another port.\ndisabled\n"
_HOLD_FILE_TEXT = """\
# pgctl-agent runs the server in this unit's data directory. `pgctl leave` removes this file.
[Unit]
ConditionPathExists=!{configuration}
Before=pgctl-agent.service

# An adopted server stays in this unit until its next restart. Its end must not touch the server that follows it.
[Service]
Restart=no
ExecStop=
ExecStopPost=
PIDFile=
RuntimeDirectoryPreserve=yes
KillMode=mixed
KillSignal=SIGINT
"""


def begin(host: Host) -> tuple[Step, ...]:
    """Returns the steps that precede the first key or certificate. After them `pgctl leave` can undo any run.

    They install pgctl's units, and save a copy of each file of somebody else's that the setup is about to replace.
    """
    return (*host.installation_steps, *map(SaveCopy, host.foreign_files))


def prepare(host: Host, needs: Needs, layout: Layout) -> Iterator[Step]:
    """Yields the steps that free the member's ports and directories, and provide its log directory and its etcd.

    They must run before pgctl.yaml is written, because the data directory counts as the cluster's from then on.
    """
    if needs.data_dir and not host.logs.exists:
        yield Command(("install", "-d", "-o", layout.owner, "-g", layout.owner, "-m", "750", LOG_DIR), root=True)
    if needs.data_dir and not host.is_member:
        yield from _turn_off_conflicting_servers(host, needs, layout)
    if needs.etcd and host.spare_etcd:  # the distribution's own etcd runs without keys, and has the ports
        yield systemctl("disable", "--now", "etcd")
    if needs.etcd and host.etcd:
        yield SaveCopy(ETCD_LINK, root=True)
        yield Command(("ln", "-sfn", host.etcd, ETCD_LINK), root=True)


def _turn_off_conflicting_servers(host: Host, needs: Needs, layout: Layout) -> Iterator[Step]:
    """Turns off the conflicting servers that were no obstacle, such as the empty one that Debian creates."""
    for server in obstacles.conflicting_servers(host, needs):
        is_adopted = host.adoptee is not None and server == host.adoptee.server
        if not server.unit or is_adopted:
            continue
        yield systemctl("stop", server.unit)
        has_same_directory = server.data_dir == host.data.path
        is_unused_debian_server = bool(server.entry) and not server.has_user_data
        has_foreign_files = not host.data.is_empty and not host.is_configured
        # Debian's unused server makes way for the cluster's data. After an earlier run the files there are the cluster's.
        if has_same_directory and is_unused_debian_server and has_foreign_files:
            yield Command(("mv", "--no-target-directory", server.data_dir, agent_files.DEBIANS_DATA.path(server.data_dir)))
        # Disabling the unit is not enough if it could still be started on the cluster's data, or if Debian's start.conf
        # decides about the start. Any other server only has to leave the port free after a reboot.
        if has_same_directory or server.entry:
            yield from _hold_back(server, layout)
        else:
            yield systemctl("disable", server.unit)


def _hold_back(server: Server, layout: Layout) -> Iterator[Step]:
    """Keeps anything but the agent from starting this server. It is not stopped."""
    if server.entry:
        if server.starts_at_boot:
            yield SaveCopy(server.start_file)
        yield File(server.start_file, _DISABLED_START_CONF, 0o644)
    elif server.unit:
        yield File(server.hold_file, _HOLD_FILE_TEXT.format(configuration=layout.configuration), 0o644, root=True)
        yield systemctl("disable", server.unit)


def with_adopted_server(member: Member, adoptee: Adoptee) -> Member:
    """Returns the member with the directories and settings of an existing server, instead of those of a new one.

    All existing logins keep working. The agents get their own superuser, because others may log in as postgres.
    """
    server = adoptee.server
    # The agent moves the files of Debian's server into the data directory. Those of another one stay where they are.
    config_dir = os.path.dirname(adoptee.files[0]) if adoptee.files and not server.entry else server.data_dir
    return member._replace(
        data_dir=server.data_dir,
        bin_dir=server.bin_dir,
        config_dir="" if config_dir == server.data_dir else config_dir,
        superuser=SUPERUSER_OF_ADOPTED,
        pg_hba=(*defaults.agent_rules(SUPERUSER_OF_ADOPTED), *pg_syntax.hba_rules(adoptee.pg_hba)),
        parameters=tuple(defaults.adopted_parameters(adoptee.parameters, server.data_dir, member.scope).items()),
    )


def _adopt(adoptee: Adoptee, config_text: str, layout: Layout) -> tuple[Step, ...]:
    """Returns the steps that create the roles of pgctl.yaml on a running server, and hand that server to the agent."""
    server = adoptee.server
    roles = configuration.section(config_text, "postgresql")["authentication"]
    script_path = layout.adoption
    statements = "".join(
        f"select 'create role {role['username']}' where not exists "
        f"(select from pg_roles where rolname = '{role['username']}') \\gexec\n"
        f"alter role {role['username']} login {attribute} password '{role['password']}';\n"
        for role, attribute in ((roles["superuser"], "superuser"), (roles["replication"], "replication"))
    )
    # The statements contain passwords.
    no_logging = "set log_statement = none; set log_min_duration_statement = -1; set log_min_error_statement = panic;\n"
    return (
        # The copies go into the data directory, because `apt purge` deletes what is in /etc/postgresql.
        *(SaveCopy(path, server.data_dir) for path in (*adoptee.files, f"{server.data_dir}/postgresql.auto.conf")),
        File(script_path, f"{no_logging}set password_encryption = 'scram-sha-256';\n{statements}"),
        Command(server.psql("-v", "ON_ERROR_STOP=1", "-f", script_path)),
        Command(("rm", script_path)),
        *_hold_back(server, layout),
    )


def use_watchdog(host: Host) -> tuple[Step, ...]:
    """Gives the watchdog device, if there is one, to the agent."""
    return (systemctl("enable", "--now", "pgctl-watchdog"),) if host.has_watchdog else ()


def back_up_etcd_data(layout: Layout, destination: str) -> tuple[Step, ...]:
    """Returns the steps that stop etcd and copy its data. The copy gets its name only when it is complete and flushed."""
    partial_copy = f"{layout.etcd_data}/member.partial"
    return (
        STOP_ETCD,
        Command(("rm", "-rf", partial_copy)),
        Command(("cp", "--archive", "--sparse=always", f"{layout.etcd_data}/member", partial_copy)),
        Command(("find", partial_copy, "-exec", "sync", "{}", "+")),
        Command(("mv", "--no-target-directory", partial_copy, destination)),
    )


def reset_votes(
    config_text: str, etcd_text: str, etcd_address: str, layout: Layout, wait_for_etcd: Step
) -> tuple[Step, ...]:
    """Returns the steps that make this host's etcd the only member.

    The two texts are those of pgctl.yaml and of etcd's configuration. force-new-cluster is set for one start only; if it
    stayed in the file, etcd would drop the other members at every start.
    """
    ordinary_file = ordinary_etcd_file(etcd_text, layout)  # a run that was killed may have left force-new-cluster
    return (
        File(layout.etcd, f"{ordinary_file.text}{configuration.FORCE_NEW_CLUSTER}"),
        systemctl("restart", "pgctl-etcd"),
        wait_for_etcd,
        ordinary_file,
        edit_file(layout.configuration, config_text, lambda text: configuration.with_store_hosts(text, (etcd_address,))),
        RELOAD_AGENT,
    )


def ordinary_etcd_file(etcd_text: str, layout: Layout) -> File:
    """Returns etcd's configuration without force-new-cluster."""
    return File(layout.etcd, etcd_text.replace(configuration.FORCE_NEW_CLUSTER, ""))


def first_host(
    member: Member, host: Host, needs: Needs, layout: Layout, config_text: str, edit: Callable[[str], str] | None = None
) -> tuple[Step, ...]:
    """Returns the steps that create a cluster of one member.

    pgctl.yaml, whose text is `config_text`, is written early, so that an interrupted run does not lose the user's answers.
    A later run applies `edit` to the file instead, because the agent writes it too.
    """
    peers = {member.name: configuration.peer_url(member.address)}
    etcd_text = configuration.etcd_file(member.name, member.address, peers, layout)
    steps = [*prepare(host, needs, layout), File(layout.configuration, config_text, edit=edit)]
    if host.adoptee:
        steps += _adopt(host.adoptee, config_text, layout)
    steps += [ca.create(layout), *ca.certify(layout, member.name, member.address, host.addresses)]
    steps += [RELOAD_UNITS, *use_watchdog(host)]
    if needs.etcd:
        steps += [File(layout.etcd, etcd_text, keep=host.is_configured), START_ETCD]
    return (*steps, START_AGENT)
