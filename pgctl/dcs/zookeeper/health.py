"""Finds out which servers of ZooKeeper are healthy.

The node `/zookeeper/config` lists the ensemble, and each server says on its client port whether it serves, in answer to the
four-letter word `srvr`. That list need not have the client ports, so the servers are asked at their addresses in
`zookeeper.hosts`.
Source: ZooKeeper Dynamic Reconfiguration, "Specifying the client port".
"""

import re
import ssl
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from pgctl.dcs import placement, store
from pgctl.dcs.zookeeper.session import ZookeeperSession
from pgctl.model.reports import dcs_servers
from pgctl.model.reports.dcs_servers import Contradiction, DcsServer, DcsServers, Health
from pgctl.model.values import addresses
from pgctl.primitives import net, threads
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import NoReply, NotSent
from pgctl.primitives.net import Tls
from pgctl.primitives.units import Instant, Seconds, show_list

PRODUCT = "ZooKeeper"
_SERVER_LINE = r"(?m)^(server\.\d+)=(\[[^\]]+\]|[^:]+):[^;\n]*?(:observer)?(?:;(?:.*:)?(\d+))?$"
"""Matches `server.1=zk1:2888:3888:participant;0.0.0.0:2181`. It captures the name, host, `:observer` and client port."""
_SERVING_VOTER_LINE = r"Mode: (leader|follower)"
"""Matches the line by which a voting server says, in its answer to `srvr`, that it serves clients."""

Address = tuple[str, int]


class Voter(NamedTuple):
    """A server that counts for the quorum, as `/zookeeper/config` lists it. Its name is like `server.1`."""

    name: str
    host: str
    client_port: int | None


class Answer(NamedTuple):
    """A server's answer to `srvr`. If there is no `text`, `problem` says why."""

    text: str = ""
    problem: str = ""
    health: Health = Health.UNCHECKED
    """What the `problem` means, if other servers do answer."""


def poll(session: ZookeeperSession, options: Mapping[str, Any], clock: Clock, end: Instant) -> DcsServers:
    """Returns the servers that vote, with their health. `options` are kazoo's. Raises StoreUnreachable."""
    (config_node,) = session.read_all([lambda client: client.get_async("/zookeeper/config")], end, may_be_denied=True)
    if isinstance(config_node, Exception):
        return DcsServers(PRODUCT, unknown="this login may not read /zookeeper/config")
    configured_addresses = _parse_hosts(options["hosts"])
    config_bytes, _ = config_node
    voters = read_voters((config_bytes or b"").decode(errors="replace"))
    if not voters:
        return _standalone(configured_addresses)
    address_by_voter = _client_addresses(voters, configured_addresses)
    send_srvr = partial(
        _send_srvr, _tls_settings(options), store.health_check_timeout(end, clock), Seconds(end - clock.now())
    )
    targets = set(configured_addresses)
    answers = dict(threads.as_completed(send_srvr, targets, "zookeeper server", max_parallel=len(targets) + 1))
    answers_by_voter = {voter: (target, answers[target]) for voter, target in address_by_voter.items()}
    dcs = judge(voters, answers_by_voter)
    alone = sorted(addresses.join(*address) for address, answer in answers.items() if "Mode: standalone" in answer.text)
    splits = (_not_one_ensemble(f"{address} runs standalone") for address in alone)
    return dcs._replace(contradictions=(*dcs.contradictions, *splits))


def _not_one_ensemble(evidence: str) -> Contradiction:
    fix = "list all servers in the zoo.cfg of each, or name only those of one ensemble in zookeeper.hosts"
    return dcs_servers.split("the servers in zookeeper.hosts are not one ensemble", evidence, fix)


def _standalone(configured_addresses: Sequence[Address]) -> DcsServers:
    """Returns the server that has just answered, and has no ensemble. Any other server in `hosts` then has other data."""
    first_host, first_port = configured_addresses[0]
    address = addresses.join(first_host, first_port)
    server = DcsServer(address, address, Health.UP, hosts=tuple(host for host, _ in configured_addresses))
    aliases = placement.addresses_of(first_host)
    if all(port == first_port and placement.addresses_of(host) & aliases for host, port in configured_addresses):
        return DcsServers(PRODUCT, (server,))
    contradiction = _not_one_ensemble(
        f"it names {show_list([addresses.join(*each) for each in configured_addresses])}, and one of them runs standalone"
    )
    return DcsServers(PRODUCT, (server,), contradictions=(contradiction,))


def _parse_hosts(hosts: str) -> list[Address]:
    """Returns the addresses in a text such as `zk1:2181,zk2:2181`, except those that cannot be parsed."""
    parsed_addresses = (addresses.split(host, port=0) for host in hosts.split(","))
    return [address for address in parsed_addresses if address]


def read_voters(config: str) -> list[Voter]:
    """Reads the servers in `/zookeeper/config`, except the observers."""
    servers = re.findall(_SERVER_LINE, config)
    return [
        Voter(name, host.strip("[]"), int(port) if port else None) for name, host, observer, port in servers if not observer
    ]


def _client_addresses(voters: Sequence[Voter], configured_addresses: Sequence[Address]) -> dict[Voter, Address]:
    """Returns where this host reaches each server. It leaves out those that `zookeeper.hosts` does not name.

    Each configured address is given to one server at most. Among several on its host, a server gets the one with its port.
    """
    # A host may have several names and IP addresses, its aliases. Two hosts are the same if they share one.
    unassigned = {(host, port): placement.addresses_of(host) for host, port in configured_addresses}
    client_addresses = {}
    for voter in voters:
        voter_aliases = placement.addresses_of(voter.host)
        on_its_host = [address for address, aliases in unassigned.items() if aliases & voter_aliases]
        on_its_port = [(host, port) for host, port in on_its_host if port == voter.client_port]
        if candidates := on_its_port or on_its_host:
            client_addresses[voter] = candidates[0]
            del unassigned[candidates[0]]
    return client_addresses


def _tls_settings(options: Mapping[str, Any]) -> Tls | None:
    if not options["use_ssl"]:
        return None
    return Tls(
        cacert=str(options.get("ca", "")),
        cert=str(options.get("certfile", "")),
        key=str(options.get("keyfile", "")),
        key_password=str(options.get("keyfile_password", "")),
        verify=options["verify_certs"],
    )


def _send_srvr(tls: Tls | None, connect_timeout: Seconds, timeout: Seconds, address: Address) -> tuple[Address, Answer]:
    """Asks one server. One that accepts the connection may only be slow, so it gets all of the time."""
    try:
        reply = net.read_reply(*address, b"srvr", tls, timeout, connect_timeout=connect_timeout)
    except NotSent as error:
        return address, Answer(problem=error.detail, health=Health.DOWN)
    except NoReply as error:
        if isinstance(error.__cause__, ssl.SSLError):
            return address, Answer(problem=f"TLS with {addresses.join(*address)} fails: {error.detail}")
        problem = f"it accepts a connection, and gives no answer: {error.detail}"
        return address, Answer(problem=problem, health=Health.IN_DOUBT)
    return address, Answer(reply.decode(errors="replace"))


def judge(voters: Sequence[Voter], answers: Mapping[Voter, tuple[Address, Answer]]) -> DcsServers:
    """Returns the voting servers with their health. Pure.

    A missing answer counts only if another server has answered, because `srvr` may be blocked for all.
    """
    is_srvr_allowed = any(re.search(_SERVING_VOTER_LINE, answer.text) for _, answer in answers.values())
    servers = []
    for voter in voters:
        if voter in answers:
            address, answer = answers[voter]
            health, why = _judge_answer(answer, is_srvr_allowed)
            servers.append(DcsServer(voter.host, addresses.join(*address), health, why, hosts=(voter.host,)))
        else:
            why = f"zookeeper.hosts does not name {voter.host}"
            servers.append(DcsServer(voter.host, voter.host, Health.UNCHECKED, why, hosts=(voter.host,)))
    leaders = [addresses.join(*address) for address, answer in answers.values() if "Mode: leader" in answer.text]
    if len(leaders) < 2:
        return DcsServers(PRODUCT, tuple(servers))
    contradiction = Contradiction(
        "ZooKeeper has more than one leader",
        f"each of {show_list(leaders)} says that it is the leader",
        "if that lasts, compare the lists of servers in their zoo.cfg",
    )
    return DcsServers(PRODUCT, tuple(servers), contradictions=(contradiction,))


def _judge_answer(answer: Answer, is_srvr_allowed: bool) -> tuple[Health, str]:
    if re.search(_SERVING_VOTER_LINE, answer.text):
        return Health.UP, ""
    if "not currently serving" in answer.text or "Mode: read-only" in answer.text:
        return Health.DOWN, "it is not part of a quorum"
    if "Mode: standalone" in answer.text:
        return Health.DOWN, "it runs standalone, outside the ensemble"
    if answer.problem and (is_srvr_allowed or answer.health is Health.UNCHECKED):
        return answer.health, answer.problem
    return Health.UNCHECKED, "ZooKeeper does not answer the four-letter word srvr"
