"""Finds out which servers of ZooKeeper work.

The node `/zookeeper/config` lists the ensemble, and each server says on its client port whether it serves, in answer to the
four-letter word `srvr`. The list need not have that port. It is then taken from `zookeeper.hosts`.
Source: ZooKeeper Dynamic Reconfiguration, "Specifying the client port".
"""

import re
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from pgctl.dcs import placement, store
from pgctl.dcs.zookeeper.session import ZookeeperSession
from pgctl.model.reports.dcs_servers import DcsServer, DcsServers, Health
from pgctl.model.values import addresses
from pgctl.primitives import net, threads
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import NoReply
from pgctl.primitives.net import Tls
from pgctl.primitives.units import Instant, Seconds

PRODUCT = "ZooKeeper"
_SERVER = r"(?m)^(server\.\d+)=(\[[^\]]+\]|[^:]+):[^;\n]*?(:observer)?(?:;(?:.*:)?(\d+))?$"
_VOTING_MODES = r"Mode: (leader|follower|standalone)"

Address = tuple[str, int]


class Voter(NamedTuple):
    name: str
    host: str
    client_port: int | None


class Answer(NamedTuple):
    """What came of `srvr`. `problem` says why there is no `text`."""

    text: str = ""
    problem: str = ""


def poll(session: ZookeeperSession, options: Mapping[str, Any], clock: Clock, end: Instant) -> DcsServers:
    """Returns the servers that vote, with their health. `options` are kazoo's. Raises StoreUnreachable."""
    (config,) = session.read_all([lambda client: client.get_async("/zookeeper/config")], end, may_be_denied=True)
    if isinstance(config, Exception):
        return DcsServers(PRODUCT, unknown="this login may not read /zookeeper/config")
    configured = [place for host in options["hosts"].split(",") if (place := addresses.split(host, 0))]
    voters = read_voters((config[0] or b"").decode(errors="replace"))
    if not voters:  # a standalone server, which has just answered
        address = addresses.join(*configured[0])
        return DcsServers(PRODUCT, (DcsServer(address, address, Health.UP, hosts=tuple(host for host, _ in configured)),))
    places = _client_addresses(voters, configured)
    ask = partial(_ask, _tls(options), store.health_check_timeout(end, clock))
    answers = dict(threads.as_completed(ask, set(places.values()), "zookeeper server", most=len(places) + 1))
    return judge(voters, {voter: (place, answers[place]) for voter, place in places.items()})


def read_voters(config: str) -> list[Voter]:
    """Reads the servers in `/zookeeper/config`, except the observers."""
    servers = re.findall(_SERVER, config)
    return [
        Voter(name, host.strip("[]"), int(port) if port else None) for name, host, observer, port in servers if not observer
    ]


def _client_addresses(voters: Sequence[Voter], configured: Sequence[Address]) -> dict[Voter, Address]:
    """Returns where this host reaches each server. It leaves out those that `zookeeper.hosts` does not name."""
    free = {place: placement.addresses_of(place[0]) for place in configured}
    places = {}
    for voter in voters:
        own = placement.addresses_of(voter.host)
        on_its_host = [place for place, known in free.items() if known & own]
        if place := min(on_its_host, key=lambda place: place[1] != voter.client_port, default=None):
            places[voter] = place
            del free[place]
    return places


def _tls(options: Mapping[str, Any]) -> Tls | None:
    files = (str(options.get(name, "")) for name in ("ca", "certfile", "keyfile", "keyfile_password"))
    cacert, cert, key, password = files
    return Tls(cacert, cert, key, password, verify=options["verify_certs"]) if options["use_ssl"] else None


def _ask(tls: Tls | None, timeout: Seconds, place: Address) -> tuple[Address, Answer]:
    try:
        return place, Answer(net.read_reply(*place, b"srvr", tls, timeout).decode(errors="replace"))
    except NoReply as error:
        return place, Answer(problem=error.detail)


def judge(voters: Sequence[Voter], answers: Mapping[Voter, tuple[Address, Answer]]) -> DcsServers:
    """A server without an answer counts as down only if another one has answered the same question. Pure."""
    can_ask = any(re.search(_VOTING_MODES, answer.text) for _, answer in answers.values())
    servers = []
    for voter in voters:
        if voter in answers:
            place, answer = answers[voter]
            servers.append(DcsServer(voter.host, addresses.join(*place), *_health(answer, can_ask), (voter.host,)))
        else:
            why = f"zookeeper.hosts does not name {voter.host}"
            servers.append(DcsServer(voter.host, voter.host, Health.UNCHECKED, why, (voter.host,)))
    return DcsServers(PRODUCT, tuple(servers))


def _health(answer: Answer, can_ask: bool) -> tuple[Health, str]:
    if re.search(_VOTING_MODES, answer.text):
        return Health.UP, ""
    if "not currently serving" in answer.text or "Mode: read-only" in answer.text:
        return Health.DOWN, "it is not part of a quorum"
    if answer.problem and can_ask:
        return Health.DOWN, answer.problem
    return Health.UNCHECKED, "ZooKeeper does not answer the four-letter word srvr"
