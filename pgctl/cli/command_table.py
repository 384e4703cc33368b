"""The table of commands, whose modules are imported only when they are called.

A row is name → ("module:attribute" of the click command, summary for --help). The core's modules are below `cli.commands`,
and a feature gives the full names of its own.
"""

from importlib import import_module

import click

from pgctl import features

Commands = dict[str, tuple[str, str]]

INSPECT = {
    "status": ("inspect.status:status", "Show whether the cluster is healthy, and what to do if not."),
    "list": ("inspect.list:list_", "Show the members of a cluster."),
    "topology": ("inspect.list:topology", "Show who replicates from whom."),
    "history": ("inspect.history:history", "Show past leaders by timeline."),
    "explain": ("inspect.explain:explain", "Show why each member does what it does."),
    "doctor": ("inspect.doctor:doctor", "Find what is wrong or risky, and say what to do."),
    "may-reboot": ("inspect.may_reboot:may_reboot", "Say whether a host may go down now without an outage."),
    "show-config": ("inspect.show_config:show_config", "Print the cluster-wide settings."),
    "dsn": ("inspect.dsn:dsn", "Print how to connect to a server."),
    "psql": ("inspect.psql:psql", "Open a session on a member, by default the leader."),
    "query": ("inspect.query:query", "Run SQL on a member."),
    "version": ("inspect.version:version", "Show the version of this program, or of each member."),
}
CONTROL = {
    "switchover": ("control.switchover:switchover", "Make another member the leader, without losing data."),
    "failover": ("control.switchover:failover", "Promote a member even if data may be lost."),
    "edit-config": ("control.edit_config:edit_config", "Change the cluster-wide settings."),
    "restart": ("control.restart:restart", "Restart the servers, the leader's last."),
    "reload": ("control.reload:reload", "Make members read their configuration files again."),
    "reinit": ("control.reinit:reinit", "Replace a member's data by a new clone."),
    "drain": ("control.drain:drain", "Take a member out of service, so that its host can go down."),
    "undrain": ("control.drain:undrain", "Put a drained member back into service."),
    "pause": ("control.pause:pause", "Turn automatic failover off (maintenance mode)."),
    "resume": ("control.pause:resume", "Turn automatic failover on again."),
    "flush": ("control.flush:flush", "Withdraw a switchover, restart or reinit that still waits."),
}

RARE_CONTROL = {
    "notify": ("control.notify:notify", "Send a test alert to the webhook or command of the setting `notify`."),
    "stop": ("control.stop:stop", "Stop all servers, without a failover."),
    "start": ("control.stop:start", "Start all servers after `stop`, with the same primary."),
    "forget": ("control.forget:forget", "Forget a permanently lost member, and drop its replication slot."),
    "demote-cluster": ("control.standby_cluster:demote_cluster", "Make a whole cluster follow a primary elsewhere."),
    "promote-cluster": ("control.standby_cluster:promote_cluster", "Make a standby cluster accept writes."),
    "remove": ("control.remove:remove", "Delete a cluster's keys from the DCS."),
}
TOOLS = {
    "demo": ("tools.demo:demo", "Start a cluster of three on this host, to try pgctl."),
    "haproxy": ("tools.haproxy:haproxy", "Print a configuration for HAProxy, by which clients follow the primary."),
    "completion": ("tools.completion:completion", "Print the completion script of a shell."),
}
CORE: Commands = {**INSPECT, **CONTROL, **RARE_CONTROL, **TOOLS}


def changes_something(name: str) -> bool:
    """Returns whether the command, or the subcommand, of that name is one that changes a cluster or a host."""
    return name not in INSPECT and name not in TOOLS


def sections() -> dict[str, Commands]:
    """Returns the sections of --help by title, with the commands of the features."""
    setup_commands = features.command_rows("SET_UP")
    feature_commands = {name: row for name, row in features.command_rows().items() if name not in setup_commands}
    commands_by_title = {
        "Inspect": INSPECT,
        "Control": {**CONTROL, **feature_commands, **RARE_CONTROL},
        "Set up": setup_commands,
        "Tools": TOOLS,
    }
    return {title: commands for title, commands in commands_by_title.items() if commands}


def all_commands() -> Commands:
    """Returns every command, in the order of --help."""
    return {name: row for section in sections().values() for name, row in section.items()}


def load_command(name: str) -> click.Command | None:
    """Imports a command, or returns None if there is none of that name. A command of the core imports no feature."""
    is_core = name in CORE
    row = CORE[name] if is_core else features.command_rows().get(name)
    if row is None:
        return None
    location, _summary = row
    module, _, attribute = location.partition(":")
    package = "pgctl.cli.commands." if is_core else ""
    command = getattr(import_module(package + module), attribute)
    assert isinstance(command, click.Command)
    return command
