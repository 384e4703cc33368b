"""The accounts in a member's file, and the sessions that log in with them."""

from collections.abc import Mapping

from tests.e2e.cluster import Cluster
from tests.e2e.editing import section

ROLES = {"superuser": "postgres", "replication": "replicator", "rewind": "rewinder"}


def accounts(document: Mapping[str, object]) -> dict[str, dict[str, object]]:
    """Each `authentication` of a member's file."""
    roles = section(document, "postgresql", "authentication")
    return {**{name: section(roles, name) for name in ROLES}, "restapi": section(document, "restapi", "authentication")}


def break_sessions(cluster: Cluster) -> None:
    """Those of the agents and of the standby. They come back, so each was let in."""
    leader = cluster.wait_leader()
    standbys = "backend_type = 'walsender' AND application_name <> 'pgctl replication'"  # that one is an agent's trial
    ours = f"FROM pg_stat_activity WHERE application_name = 'pgctl heartbeat' OR {standbys}"
    before = {(name, *row) for name in cluster.names for row in cluster.query(name, f"SELECT pid {ours}")}
    assert len(before) == 2 * len(cluster.names) - 1
    for name in cluster.names:
        cluster.query(name, f"SELECT pg_terminate_backend(pid) {ours}")

    def back() -> bool:
        now = {(name, *row) for name in cluster.names for row in cluster.query(name, f"SELECT pid {ours}")}
        return len(now) == len(before) and not now & before

    cluster.wait("agents and standbys are connected again", back)
    cluster.wait_healthy()
    assert cluster.leader() == leader
