"""The paths and the port that the proxies' modules share. It imports nothing, so that `watcher` stays small."""

DIRECTORY = "/etc/pgctl-proxy"
"""The directory of the proxies' configuration files.

It belongs to root: HAProxy and keepalived have rights that the cluster's owner must not get by changing their files.
"""
BEHAVIOURS = f"{DIRECTORY}/.behaviours"
"""The file that lists the `behaviours` with which this host's proxies run."""
SOCKETS = "/run/pgctl-haproxy"
MASTER_SOCKET = f"{SOCKETS}/master"
"""The command socket of HAProxy's master process. pgctl-haproxy.service has the same path."""
WAKE_PORT = 5003
"""The UDP port on the loopback address to which HAProxy logs the results of its checks, which wakes `takeover`."""
