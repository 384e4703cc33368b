"""How a person looks after a member's agent: with systemd on a host, with kubectl for a Pod. Pure."""

from pgctl.model.cluster import Cluster


def find_cause(cluster: Cluster | None, name: str) -> str:
    """For an agent that is unreachable, and may still run. Not a restart: it may be unable to start again."""
    if kubectl := _kubectl(cluster):
        return f"look for the cause with `{kubectl} describe pod {name}` and `{kubectl} logs {name}`"
    return (
        f"run `systemctl start pgctl-agent` on the host of {name} if it is stopped. If that does not help, check the "
        "network, and run `pgctl doctor` and `journalctl -u pgctl-agent` there"
    )


def log(cluster: Cluster, name: str) -> str:
    """Returns the agent's log and how to read it, as the object of a sentence."""
    kubectl = _kubectl(cluster)
    command = f"`{kubectl} logs {name}`" if kubectl else f"`journalctl -u pgctl-agent` on the host of {name}"
    return f"the agent's log ({command})"


def start(cluster: Cluster, names: str = "") -> str:
    """How these members come back; without names, how the cluster gets another one."""
    if kubectl := _kubectl(cluster):
        return f"get the Pod {names} running (`{kubectl} get pods`)" if names else f"add a Pod by `{kubectl} scale`"
    return f"start pgctl-agent on the host of {names} if it is stopped" if names else "start pgctl-agent on another host"


def _kubectl(cluster: Cluster | None) -> str | None:
    return f"kubectl -n {cluster.pod_namespace}" if cluster is not None and cluster.pod_namespace else None
