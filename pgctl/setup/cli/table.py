"""Lists the commands that this feature adds to `pgctl`, each with its function and its summary.

This module imports nothing, because --help reads it.
"""

_PACKAGE = "pgctl.setup.cli.commands"

SET_UP = {
    "setup": (f"{_PACKAGE}.setup:setup", "Make this host the first one of a cluster."),
    "join": (f"{_PACKAGE}.join:join", "Make this host a member of a cluster that `setup` has made."),
    "leave": (f"{_PACKAGE}.leave:leave", "Take this host out of its cluster."),
    "token": (f"{_PACKAGE}.token:token", "Create, list and revoke the tokens by which hosts join."),
    "access": (f"{_PACKAGE}.access:access", "Create, list and revoke access files for laptops and CI jobs."),
    "proxy": (f"{_PACKAGE}.proxy:proxy", "Remove this host's proxies, or keep them configured."),
}
"""The section "Set up" of --help. The other commands are listed under "Control"."""
COMMANDS = {
    **SET_UP,
    "rotate": (f"{_PACKAGE}.rotate:rotate", "Change the cluster's own passwords, or its CA, on all hosts."),
    "reset-votes": (f"{_PACKAGE}.reset_votes:reset_votes", "Rebuild etcd from this host after a permanent loss of quorum."),
}
