"""The table of commands, whose modules are imported only when they are called."""

from importlib import import_module
from types import ModuleType

INSPECT = {
    "list": ("inspect.list:list_", "Show the members of a cluster."),
    "topology": ("inspect.list:topology", "Show who replicates from whom."),
    "history": ("inspect.history:history", "Show past leaders by timeline."),
    "explain": ("inspect.explain:explain", "Show why each member does what it does."),
    "doctor": ("inspect.doctor:doctor", "Find what is wrong or risky, and say what to do."),
    "show-config": ("inspect.show_config:show_config", "Print the cluster-wide settings."),
    "dsn": ("dsn:dsn", "Print how to connect to a server."),
    "psql": ("inspect.psql:psql", "Open a session on a member, by default the leader."),
    "query": ("inspect.query:query", "Run SQL on a member."),
    "version": ("inspect.version:version", "Show the version of this program, or of each member."),
}
CONTROL = {
    "switchover": ("control.switchover:switchover", "Make another member the leader, without losing data."),
    "failover": ("control.switchover:failover", "Promote a member even if data may be lost."),
    "restart": ("control.restart:restart", "Restart the servers, the leader's last."),
    "reload": ("control.reload:reload", "Make members read their configuration files again."),
    "reinit": ("control.reinit:reinit", "Delete a member's data and copy it again."),
    "pause": ("control.pause:pause", "Turn automatic failover off (maintenance mode)."),
    "resume": ("control.pause:resume", "Turn automatic failover on again."),
    "flush": ("control.flush:flush", "Cancel a scheduled restart or switchover."),
    "upgrade": ("control.upgrade:upgrade", "Have all servers run the minor version that is installed on their hosts."),
    "recover": ("control.recover:recover", "Take a cluster back to an earlier moment, or fetch rows from there."),
    "forget": ("control.forget:forget", "Forget a member that is gone for good, and drop its replication slot."),
    "demote-cluster": ("control.standby_cluster:demote_cluster", "Make a whole cluster follow a primary elsewhere."),
    "promote-cluster": ("control.standby_cluster:promote_cluster", "Make a standby cluster accept writes."),
}
SET_UP = {
    "setup": ("setup:setup", "Make this host the first one of a cluster."),
    "join": ("join:join", "Make this host a member of a cluster that `setup` has made."),
    "token": ("token:token", "Make, list and take back the tokens by which hosts join."),
    "reset-votes": ("reset_votes:reset_votes", "Go on with this host's vote alone, when most are lost for good."),
    "edit-config": ("edit_config:edit_config", "Change the cluster-wide settings."),
    "haproxy": ("haproxy:haproxy", "Print a configuration for HAProxy, by which clients follow the primary."),
    "completion": ("completion:completion", "Print the completion script of a shell."),
    "demo": ("demo:demo", "Start a cluster of three on this host, to try pgctl."),
    "remove": ("remove:remove", "Delete a cluster's keys from the store."),
}
COMMANDS: dict[str, tuple[str, str]] = {**INSPECT, **CONTROL, **SET_UP}
"""Name → ("module:attribute" of the click command below `cli.commands`, summary for --help)."""


def load_module(name: str) -> ModuleType:
    """Imports a module below `pgctl.cli` that few runs of a command need."""
    return import_module(f"pgctl.cli.{name}")
