"""The commands by which a person looks after a member's agent: systemd's on a host, kubectl's for a Pod. Pure."""

from pgctl.model.cluster import Cluster


def log(cluster: Cluster | None, name: str) -> str:
    return _command(cluster, "journalctl -u pgctl-agent", f"logs {name}")


def status(cluster: Cluster | None, name: str) -> str:
    return _command(cluster, "systemctl status pgctl-agent", f"describe pod {name}")


def restart(cluster: Cluster | None, name: str) -> str:
    return _command(cluster, "systemctl restart pgctl-agent", f"delete pod {name}")


def _command(cluster: Cluster | None, on_host: str, of_kubectl: str) -> str:
    if cluster is not None and cluster.pod_namespace:
        return f"kubectl -n {cluster.pod_namespace} {of_kubectl}"
    return f"on its host: {on_host}"
