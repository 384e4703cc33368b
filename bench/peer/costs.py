"""Measures what a tool costs while nothing happens."""

import ssl
import statistics
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPSConnection

import urllib3

from bench import footprint
from bench.peer import install
from bench.peer.cluster import Cluster
from bench.peer.table import Figure
from pgctl.setup.files.configuration import REST_PORT

_SETTLING = 40.0
_WATCHED = 120.0
"""Seconds in which a new cluster comes to rest, and for which it is watched then. Some work recurs only that often."""
_REQUESTING = 3.0
_CONNECTIONS = 16


def _processes(cluster: Cluster) -> list[int]:
    """Returns all agents and fences."""
    return [
        pid for name, host in cluster.hosts.items() for pid in cluster.agent_pids(name) + host.processes("fencing/process")
    ]


def memory(cluster: Cluster) -> Iterator[Figure]:
    yield Figure(sum(map(footprint.pss, _processes(cluster))) / len(cluster.names), "MiB")


def processor_time(cluster: Cluster) -> Iterator[Figure]:
    """Yields the share of a core that an agent takes with its fence, then that of its PostgreSQL and etcd, and the sum."""
    time.sleep(_SETTLING)
    before = _milliseconds_so_far(cluster)
    time.sleep(_WATCHED)
    for earlier, later in zip(before, _milliseconds_so_far(cluster), strict=True):
        seconds = (later - earlier) / 1000
        yield Figure(100 * seconds / _WATCHED / len(cluster.names), "%")


def _milliseconds_so_far(cluster: Cluster) -> tuple[float, ...]:
    """Returns the processor time of all agents and fences, that of all servers, that of etcd, and their sum."""
    agents = _processes(cluster)
    of_agents = sum(footprint.processor_time(pid) + footprint.time_of_ended_children(pid) for pid in agents)
    postmasters = (cluster.hosts[name].processes(f"-D {cluster.data_dir(name)}")[0] for name in cluster.names)
    of_servers = sum(map(footprint.time_with_children, postmasters))
    of_etcd = _milliseconds_of_etcd(cluster)
    return of_agents, of_servers, of_etcd, of_agents + of_servers + of_etcd


def _milliseconds_of_etcd(cluster: Cluster) -> float:
    return sum(footprint.processor_time(host.processes("etcd --config-file")[0]) for host in cluster.hosts.values())


def command(word: str, cluster: Cluster) -> Iterator[Figure]:
    yield Figure(statistics.median(footprint.timed(list(cluster.command(word))) for _ in range(5)))


def requests(path: str, cluster: Cluster) -> Iterator[Figure]:
    """Yields how many requests a second the leader answers. Each has a new connection, as a load balancer's checks do."""
    host = cluster.hosts[cluster.primary()]
    context = ssl.create_default_context(cafile=install.layout_of(host.disk).ca_certificate)
    login = {} if path == "/primary" else urllib3.make_headers(basic_auth=f"reader:{install.PASSWORD}")
    begun = time.monotonic()

    def count_answers(_: int) -> int:
        answers = 0
        while time.monotonic() < begun + _REQUESTING:
            with closing(HTTPSConnection(host.address, REST_PORT, timeout=10, context=context)) as connection:
                connection.request("GET", path, headers=login)
                response = connection.getresponse()
                response.read()
            if response.status != 200:
                raise RuntimeError(f"GET {path} was answered with status {response.status}")
            answers += 1
        return answers

    with ThreadPoolExecutor(_CONNECTIONS) as threads:
        total = sum(threads.map(count_answers, range(_CONNECTIONS)))
    yield Figure(total / (time.monotonic() - begun), "")
