"""Finds out which members of etcd work, for both of its APIs.

A member's `/metrics` need no login. They say which member answers, whether it has a leader, and to which others it is
connected. So a member that this host cannot reach, as behind a proxy, is judged by what the others see of it. They notice
a lost host within five seconds.
"""

import re
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from pgctl.dcs.etcd_options import EtcdOptions
from pgctl.model.reports.dcs_servers import DcsServer, DcsServers, Health
from pgctl.model.values import addresses, json_values
from pgctl.primitives import threads
from pgctl.primitives.errors import NoReply, NotSent
from pgctl.primitives.net import Http
from pgctl.primitives.units import Seconds

PRODUCT = "etcd"
_OWN_ID = r'\netcd_server_id\{server_id="(\w+)"\} 1'
_PEER = r'\netcd_network_active_peers\{[^}]*Remote="(\w+)"[^}]*\} (\d)'


class ListedMember(NamedTuple):
    """A member as etcd lists it. Its `id` is hexadecimal, and it has no name until it has started once."""

    id: str
    name: str
    client_urls: tuple[str, ...]
    peer_urls: tuple[str, ...]


class MemberMetrics(NamedTuple):
    """What a member's metrics say. `peers` has whether it is connected, for each member that it has ever reached."""

    id: str
    has_leader: bool
    is_learner: bool
    peers: Mapping[str, bool]


def listed_member(member_id: str, row: Mapping[str, object]) -> ListedMember:
    """Reads a row of the list of members, whose other fields are the same in both APIs."""
    client_urls = tuple(url.rstrip("/") for url in json_values.texts(row.get("clientURLs")))
    return ListedMember(
        member_id, json_values.text(row.get("name")) or member_id, client_urls, json_values.texts(row.get("peerURLs"))
    )


def poll(
    members: Sequence[ListedMember], known_urls: Collection[str], access: EtcdOptions, http: Http, timeout: Seconds
) -> DcsServers:
    """Asks all members at once, at the addresses that the client uses, and unless those are proxies at their own."""
    if not members:
        return DcsServers(PRODUCT, unknown="etcd does not list its members for this login")
    advertised = () if access.uses_proxies else (url for member in members for url in member.client_urls[:1])
    urls = {*known_urls, *advertised}
    answers = threads.as_completed(partial(_ask, http, timeout), urls, "etcd member", most=len(urls) + 1)
    return judge(members, [view for view in answers if view is not None], known_urls)


def _ask(http: Http, timeout: Seconds, url: str) -> MemberMetrics | None:
    try:
        return read_metrics(http.request("GET", f"{url}/metrics", timeout=timeout).text)
    except (NotSent, NoReply):
        return None


def read_metrics(text: str) -> MemberMetrics | None:
    """Returns None for a text that does not say whose metrics it has."""
    own_id = re.search(_OWN_ID, text)
    if own_id is None:
        return None
    peers = {peer: connections != "0" for peer, connections in re.findall(_PEER, text)}
    return MemberMetrics(own_id[1], "\netcd_server_has_leader 1" in text, "\netcd_server_is_learner 1" in text, peers)


def judge(members: Sequence[ListedMember], views: Collection[MemberMetrics], known_urls: Collection[str]) -> DcsServers:
    """Returns the members that vote, with their health. Views of any other etcd are ignored. Pure."""
    by_id = {view.id: view for view in views if any(view.id == member.id for member in members)}
    servers = []
    for member in sorted(members, key=lambda member: member.name):
        if member.id in by_id and by_id[member.id].is_learner:  # the v2 API lists it like any other
            continue
        urls = (*member.client_urls, *member.peer_urls)
        hosts = tuple(place[0] for place in map(addresses.host_port, urls) if place)
        health, why = _health(member, by_id, is_expected_to_answer=any(url in known_urls for url in member.client_urls))
        servers.append(DcsServer(member.name, next(iter(urls), ""), health, why, hosts))
    return DcsServers(PRODUCT, tuple(servers))


def _health(member: ListedMember, views: Mapping[str, MemberMetrics], *, is_expected_to_answer: bool) -> tuple[Health, str]:
    if member.id in views:
        return (Health.UP, "") if views[member.id].has_leader else (Health.DOWN, "it has no leader")
    witnesses = [view for view in views.values() if view.has_leader and view.peers]
    if not witnesses:
        return Health.UNCHECKED, "no member of etcd shows its /metrics to this host"
    if not any(view.peers.get(member.id) for view in witnesses):
        return Health.DOWN, "the other members have no connection to it"
    return (Health.IN_DOUBT, "it does not answer this host") if is_expected_to_answer else (Health.UP, "")
