"""Which standbys of a real cluster are synchronous."""

from collections.abc import Callable

from tests.e2e.cluster import Cluster

NAMES = "SHOW synchronous_standby_names"
WAITING = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"


def synchronous(cluster: Cluster, count: int) -> Callable[[], bool]:
    """Whether the leader has published so many standbys, and PostgreSQL waits for all of them."""

    def reached() -> bool:
        state = cluster.read()
        if state is None or state.leader is None or state.sync.leader != state.leader.name:
            return False
        listed = str(cluster.query(state.leader.name, NAMES)[0][0])
        return len(state.sync.standbys) == count and all(name in listed for name in state.sync.standbys)

    return reached


def standbys(cluster: Cluster) -> tuple[str, ...]:
    state = cluster.read()
    return state.sync.standbys if state else ()


def await_synchronous(cluster: Cluster, other_than: str = "") -> str:
    """Waits for one synchronous standby of the present leader."""
    found: list[str] = []

    def reached() -> bool:
        state = cluster.read()
        found[:] = state.sync.standbys if state and state.sync.leader == state.leader_name else ()
        return len(found) == 1 and found != [other_than]

    cluster.wait("a standby is synchronous", reached)
    return found[0]
