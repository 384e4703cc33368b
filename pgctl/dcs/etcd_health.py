"""Finds out which members of etcd are healthy, for both of its APIs.

A member's `/metrics` need no login. They say which member is answering, whether it has a leader, how far it has got in
etcd's log, and how many bytes it has received from each other member. A member is up on one of two proofs:

- It answers, has a leader, and reaches the position that any member had when the poll began. One whose disk hangs does not.
- Another member receives something from it during the poll. etcd's leader does so with every heartbeat.

An open connection is no proof, because etcd 3.5 and later keep one to a lost host for minutes.
"""

import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing
from functools import partial
from typing import NamedTuple

from pgctl.dcs import store
from pgctl.dcs.etcd_options import EtcdOptions
from pgctl.model.reports import dcs_servers
from pgctl.model.reports.dcs_servers import LAGS, Contradiction, DcsServer, DcsServers, Health
from pgctl.model.values import addresses, json_values
from pgctl.primitives import threads
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import NoReply, NotSent
from pgctl.primitives.net import Http
from pgctl.primitives.units import Instant, Seconds, show_list

PRODUCT = "etcd"
_SERVER_ID_METRIC = r'\netcd_server_id\{server_id="(\w+)"\} 1'
"""Matches `etcd_server_id{server_id="8e9e05c5"} 1`, and captures the id."""
_ACTIVE_PEER_METRIC = r'\netcd_network_active_peers\{[^}]*Remote="(\w+)"[^}]*\} (\d)'
"""Matches `etcd_network_active_peers{Local="8e9e05c5",Remote="91bc3c39"} 1`, and captures the peer's id and the value."""
_NUMBER = r"(\d+(?:\.\d+)?(?:e\+\d+)?)"
_RECEIVED_METRIC = r'\netcd_network_peer_received_bytes_total\{From="(\w+)"\} ' + _NUMBER
_COMMITTED_METRIC = r"\netcd_server_proposals_committed_total " + _NUMBER
_STARTED_METRIC = r"\nprocess_start_time_seconds " + _NUMBER
_JOIN_OR_REMOVE = (
    "join the servers into one cluster with `etcdctl member add`, "
    "or remove the wrong address from the configuration of all hosts, or from the load balancer"
)
_READ_AGAIN_AFTER_S = (0.05, 0.2, 0.5, 1.0)
"""Counted from the first answers. The last is etcd's default election timeout, which is ten heartbeats."""
_MIN_REQUEST_S = 0.2
_TRIES_PER_MEMBER = 3
"""An address that may be a load balancer gets up to so many connections for each member, to lead to all of them."""


class ListedMember(NamedTuple):
    """A member as etcd lists it. Its `id` is hexadecimal, and stands in for its name until it has started once."""

    id: str
    name: str
    client_urls: tuple[str, ...]
    peer_urls: tuple[str, ...]
    is_learner: bool = False


class MemberMetrics(NamedTuple):
    """What a member's metrics say. The keys of the mappings are the ids of the members that it has ever reached."""

    id: str
    has_leader: bool
    is_leader: bool
    is_learner: bool
    committed: float
    """Its position in etcd's log."""
    connected: Mapping[str, bool]
    received_bytes: Mapping[str, float]
    started: float | None = None
    """When its process was started, in seconds since 1970."""


class Samples(NamedTuple):
    """The first and the last metrics of each member that has answered during a poll, by its id."""

    first: Mapping[str, MemberMetrics]
    last: Mapping[str, MemberMetrics]

    def heard_by(self, listener: str) -> set[str]:
        """Returns the members from which that one has received something during the poll."""
        before = self.first[listener].received_bytes
        return {sender for sender, count in self.last[listener].received_bytes.items() if count > before.get(sender, 0)}


class _Route(NamedTuple):
    """An address, and a client with a connection of its own. Through a load balancer, that stays with one member."""

    url: str
    http: Http

    def fetch(self, timeout: Seconds) -> MemberMetrics | None:
        try:
            return read_metrics(self.http.request("GET", f"{self.url}/metrics", timeout=timeout).text)
        except (NotSent, NoReply):
            return None


def listed_member(member_id: str, row: Mapping[str, object]) -> ListedMember:
    """Parses a row of etcd's list of members. The caller passes the id, the only field that differs between the APIs."""
    client_urls = tuple(url.rstrip("/") for url in json_values.texts(row.get("clientURLs")))
    return ListedMember(
        id=member_id,
        name=json_values.text(row.get("name")) or member_id,
        client_urls=client_urls,
        peer_urls=json_values.texts(row.get("peerURLs")),
        is_learner=row.get("isLearner") is True,
    )


def poll(
    members: Sequence[ListedMember],
    known_urls: Collection[str],
    options: EtcdOptions,
    http: Http,
    clock: Clock,
    end: Instant,
) -> DcsServers:
    """Fetches the metrics of all members at once, and returns the voting members with their health.

    It asks `known_urls`, which the client uses. Unless those are proxies, it also asks the address that each member
    advertises. If that leaves a member's health open, it reads the metrics again, for up to a second. Raises
    StoreUnreachable if there is no time.
    """
    if not members:
        return DcsServers(PRODUCT, unknown="etcd does not list its members for this login")
    urls = set(known_urls)
    if not options.uses_proxies:
        urls.update(member.client_urls[0] for member in members if member.client_urls and not member.is_learner)
    names_every_member = not options.uses_proxies and len(options.urls) >= len(members)
    advertised_urls = {url for member in members for url in member.client_urls}
    tries_by_url = {
        url: 1 if names_every_member or url in advertised_urls else _TRIES_PER_MEMBER * len(members) for url in urls
    }
    timeout = store.health_check_timeout(end, clock, spare_s=2 * _MIN_REQUEST_S)
    with ExitStack() as connections:

        def connect() -> Http:
            return connections.enter_context(closing(http.with_own_connections()))

        answers = _ask_all(members, tries_by_url, connect, clock, timeout)
        samples = _follow_progress(members, answers, clock, end)
    answers_by_url = {url: [metrics for route, metrics in answers if route.url == url] for url in options.urls}
    return judge(members, samples, answers_by_url)


def _ask_all(
    members: Sequence[ListedMember],
    tries_by_url: Mapping[str, int],
    connect: Callable[[], Http],
    clock: Clock,
    timeout: Seconds,
) -> list[tuple[_Route, MemberMetrics]]:
    """Returns the answers from these addresses. Each is asked up to so many times, until all members have answered."""
    deadline = clock.now() + timeout
    awaited_ids = {member.id for member in members if not member.is_learner}
    answers: list[tuple[_Route, MemberMetrics]] = []

    def ask(url: str) -> None:
        for _ in range(tries_by_url[url]):
            route = _Route(url, connect())
            if (metrics := route.fetch(Seconds(deadline - clock.now()))) is not None:
                answers.append((route, metrics))
                awaited_ids.discard(metrics.id)
            if not awaited_ids or clock.now() >= deadline:
                return

    list(threads.as_completed(ask, tries_by_url, "etcd member", max_parallel=len(tries_by_url) + 1))
    return answers


def _follow_progress(
    members: Sequence[ListedMember], answers: Sequence[tuple[_Route, MemberMetrics]], clock: Clock, end: Instant
) -> Samples:
    """Reads the metrics of the members that have answered again, while that may prove another member to be up."""
    began = clock.now()
    listed_ids = {member.id for member in members}
    routes = {metrics.id: route for route, metrics in answers if metrics.id in listed_ids}
    first = {metrics.id: metrics for _, metrics in answers if metrics.id in listed_ids}
    samples = Samples(first, first)
    for after_s in _READ_AGAIN_AFTER_S:
        pause_s = max(0.0, began + after_s - clock.now())
        remaining_s = end - clock.now() - pause_s
        if remaining_s < _MIN_REQUEST_S or not _may_learn_more(members, samples):
            break
        clock.sleep(Seconds(pause_s))
        fetch = partial(_Route.fetch, timeout=Seconds(min(remaining_s, _READ_AGAIN_AFTER_S[-1])))
        fresh = threads.as_completed(fetch, routes.values(), "etcd member", max_parallel=len(routes) + 1)
        samples = Samples(first, {**samples.last, **{each.id: each for each in fresh if each and each.id in first}})
    return samples


def _may_learn_more(members: Sequence[ListedMember], samples: Samples) -> bool:
    """Returns whether later metrics could change the health of a member. Only etcd's leader hears from the followers."""
    healths = {_judge_member(member, samples)[0] for member in _voters(members, samples)}
    is_any_follower_waiting = any(each.has_leader and not samples.heard_by(each.id) for each in samples.last.values())
    has_listener = is_any_follower_waiting or any(each.is_leader for each in samples.last.values())
    return Health.IN_DOUBT in healths or (Health.UNCHECKED in healths and has_listener)


def read_metrics(text: str) -> MemberMetrics | None:
    """Parses the answer to `/metrics`. Returns None if the text does not say which member it is from."""
    id_match = re.search(_SERVER_ID_METRIC, text)
    if id_match is None:
        return None
    committed = re.search(_COMMITTED_METRIC, text)
    started = re.search(_STARTED_METRIC, text)
    return MemberMetrics(
        id=id_match[1],
        has_leader="\netcd_server_has_leader 1" in text,
        is_leader="\netcd_server_is_leader 1" in text,
        is_learner="\netcd_server_is_learner 1" in text,
        committed=float(committed[1]) if committed else 0.0,
        connected={peer: connections != "0" for peer, connections in re.findall(_ACTIVE_PEER_METRIC, text)},
        # etcd counts what keeps an idle connection open under the id 0.
        received_bytes={peer: float(count) for peer, count in re.findall(_RECEIVED_METRIC, text) if peer != "0"},
        started=float(started[1]) if started else None,
    )


def judge(
    members: Sequence[ListedMember], samples: Samples, answers_by_url: Mapping[str, Collection[MemberMetrics]]
) -> DcsServers:
    """Returns the voting members with their health. Pure.

    `answers_by_url` has the first answers from each configured address.
    """
    servers = []
    for member in sorted(_voters(members, samples), key=lambda member: member.name):
        health, why = _judge_member(member, samples)
        is_silent = member.id not in samples.last and any(url in answers_by_url for url in member.client_urls)
        if is_silent and health is Health.UP:
            why = "it does not answer this host in time, and the other members hear from it"
        elif is_silent and health is Health.UNCHECKED and samples.last:
            health = Health.IN_DOUBT
            why = "it does not answer this host in time"
        urls = (*member.client_urls, *member.peer_urls)
        servers.append(DcsServer(member.name, urls[0] if urls else "", health, why, hosts=_hosts_in_urls(urls)))
    return DcsServers(PRODUCT, tuple(servers), contradictions=tuple(_other_clusters(members, answers_by_url)))


def _other_clusters(
    members: Sequence[ListedMember], answers_by_url: Mapping[str, Collection[MemberMetrics]]
) -> Iterator[Contradiction]:
    """Yields the signs that the configured addresses lead to more than one cluster.

    etcd derives the ids of a member and of its cluster from the peer URLs, which are `localhost` by default. So servers
    that were never joined usually have the same ids, and only their start times show that they are different processes.
    """
    names_by_id = {member.id: member.name for member in members}
    answers = [(url, metrics) for url in sorted(answers_by_url) for metrics in answers_by_url[url]]
    strangers = {url: metrics.id for url, metrics in answers if metrics.id not in names_by_id}
    for url, stranger in strangers.items():
        evidence = f"the member {stranger} answers there, which is none of {show_list(sorted(names_by_id.values()))}"
        yield dcs_servers.split(f"{url} leads to another etcd cluster", evidence, _JOIN_OR_REMOVE)
    for member_id in names_by_id:
        # Each server that runs alone is a leader. A member that has restarted between two answers is none yet.
        leaders = {metrics.started: url for url, metrics in answers if metrics.id == member_id and metrics.is_leader}
        if len(leaders) > 1:
            problem = f"the etcd servers at {show_list(sorted(set(leaders.values())))} are not one cluster"
            evidence = f"{len(leaders)} processes each say that they are the member {member_id}, and etcd's leader"
            yield dcs_servers.split(problem, evidence, _JOIN_OR_REMOVE)


def _voters(members: Sequence[ListedMember], samples: Samples) -> list[ListedMember]:
    """Returns the members without the learners. The v2 API lists a learner like any other member."""
    learner_ids = {metrics.id for metrics in samples.last.values() if metrics.is_learner}
    return [member for member in members if not member.is_learner and member.id not in learner_ids]


def _hosts_in_urls(urls: Sequence[str]) -> tuple[str, ...]:
    """Returns the host of each URL that can be parsed."""
    hosts = []
    for url in urls:
        if address := addresses.host_port(url):
            host, _ = address
            hosts.append(host)
    return tuple(hosts)


def _judge_member(member: ListedMember, samples: Samples) -> tuple[Health, str]:
    """Returns a member's health and the reason: by its own metrics or, if it gave none, by those of the other members."""
    # A witness is another member that has a leader, and whose metrics report its connections.
    witnesses = [each for each in samples.last.values() if each.id != member.id and each.has_leader and each.connected]
    is_disconnected = bool(witnesses) and not any(witness.connected.get(member.id) for witness in witnesses)
    if (own := samples.last.get(member.id)) is not None:
        if not own.has_leader:
            return Health.DOWN, "it has no leader"
        if own.committed < max(metrics.committed for metrics in samples.first.values()):
            if own is samples.first[member.id]:  # on a busy etcd, the first answers always differ a little
                return Health.UNCHECKED, f"there was no time to see whether {member.name} keeps up"
            return Health.IN_DOUBT, LAGS
        if is_disconnected:
            return Health.IN_DOUBT, "it says that it has a leader, and the other members have no connection to it"
        return Health.UP, ""
    if not witnesses:
        return Health.UNCHECKED, "no member of etcd shows its /metrics to this host"
    if is_disconnected:
        return Health.DOWN, "the other members have no connection to it"
    if any(member.id in samples.heard_by(witness.id) for witness in witnesses):
        return Health.UP, ""
    # Silence counts only if there was a heartbeat, which shows in the answer of another follower.
    if any(witness.is_leader and samples.heard_by(witness.id) for witness in witnesses):
        return Health.IN_DOUBT, "etcd's leader hears nothing from it"
    return (
        Health.UNCHECKED,
        f"neither {member.name} nor a member that hears from it shows its /metrics to this host",
    )
