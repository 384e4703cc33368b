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
from pgctl.setup.configuration import REST_PORT

_SETTLING = 3.0
_WATCHED = 20.0
"""Seconds in which a new cluster comes to rest, and for which its agents are watched then."""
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
    time.sleep(_SETTLING)
    pids = _processes(cluster)
    before = sum(map(footprint.processor_time, pids))
    time.sleep(_WATCHED)
    seconds = (sum(map(footprint.processor_time, pids)) - before) / 1000
    yield Figure(100 * seconds / _WATCHED / len(cluster.names), "%")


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
