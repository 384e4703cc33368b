"""How a person looks after a member's agent: with systemd on a host, with kubectl for a Pod. Pure."""

from pgctl.model.cluster import Cluster


def find_cause(cluster: Cluster | None, name: str) -> str:
    """For an agent that is unreachable. Not a restart: one that runs may be unable to start again."""
    if kubectl := _kubectl(cluster):
        return f"`{kubectl} describe pod {name}` and `{kubectl} logs {name}` say why"
    return "on its host: `systemctl start pgctl-agent`. If it runs or fails, `pgctl doctor` there and its journal say why"


def log(cluster: Cluster, name: str) -> str:
    """Where the agent's log is, as the subject of a sentence."""
    kubectl = _kubectl(cluster)
    return f"`{kubectl} logs {name}`" if kubectl else "on its host, `journalctl -u pgctl-agent`"


def start(cluster: Cluster, names: str = "") -> str:
    """How these members come back; without names, how the cluster gets another one."""
    if kubectl := _kubectl(cluster):
        return f"get the Pod {names} running (`{kubectl} get pods`)" if names else f"add a Pod by `{kubectl} scale`"
    return f"start pgctl-agent on the host of {names}" if names else "start pgctl-agent on another host"


def _kubectl(cluster: Cluster | None) -> str | None:
    return f"kubectl -n {cluster.pod_namespace}" if cluster is not None and cluster.pod_namespace else None
