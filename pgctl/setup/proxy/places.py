"""Where the proxies have their files and sockets. It imports nothing, so that `watcher` stays small."""

DIRECTORY = "/etc/pgctl-proxy"
"""It belongs to root: HAProxy and keepalived have rights that the cluster's owner must not get by changing their files."""
BEHAVIOURS = f"{DIRECTORY}/.behaviours"
SOCKETS = "/run/pgctl-haproxy"
MASTER_SOCKET = f"{SOCKETS}/master"
"""As in pgctl-haproxy.service."""
WAKE_PORT = 5003
"""UDP, on the loopback: HAProxy logs the results of its checks there, which wakes `takeover`."""
