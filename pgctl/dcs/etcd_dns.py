"""Finds etcd's endpoints by the SRV records of a domain. Needs dnspython, which the extra `srv` brings.

Source: RFC 2782; etcd.io/docs/v3.5/op-guide/clustering, DNS discovery.
"""

from collections.abc import Callable, Mapping, Sequence

import dns.exception
import dns.resolver
from dns.rdtypes.IN.SRV import SRV

from pgctl.dcs import etcd_options
from pgctl.model.values import addresses, json_values
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import NoReply, NotSent
from pgctl.primitives.net import Http
from pgctl.primitives.units import Seconds

SERVICES = ("etcd-client-ssl", "etcd-client", "etcd-ssl", "etcd", "etcd-server-ssl", "etcd-server")
"""The first of these that has records is used."""


def endpoint_finder(section: str, options: Mapping[str, object], clock: Clock) -> Callable[[Seconds], tuple[str, ...]]:
    """Returns a function that finds the endpoints, or raises NotSent. Raises ConfigError for unusable TLS files."""
    domain, suffix = etcd_options.srv_domain(options)
    http = Http(etcd_options.read_options(section, options).tls, clock=clock)

    def find(budget: Seconds) -> tuple[str, ...]:
        deadline = clock.now() + budget
        urls, are_peer_urls = look_up(domain, suffix, budget=Seconds(budget / 2), clock=clock)
        return _client_urls(http, urls, Seconds(deadline - clock.now())) if are_peer_urls else urls

    return find


def _client_urls(http: Http, peers: Sequence[str], budget: Seconds) -> tuple[str, ...]:
    """Asks the members on their peer ports, until one returns the client addresses of all."""
    failure = ""
    for asked_count, peer in enumerate(peers):
        try:
            reply = http.request("GET", f"{peer}/members", timeout=Seconds(budget / (len(peers) - asked_count)))
            records = json_values.rows(reply.json())
        except (NotSent, NoReply, ValueError) as error:
            failure = str(error)
            continue
        urls = tuple(url.rstrip("/") for record in records for url in json_values.texts(record.get("clientURLs")))
        if urls:
            return urls
        failure = f"status {reply.status} for {peer}/members"
    raise NotSent("no member of etcd gave its address for clients", detail=failure)


def look_up(domain: str, suffix: str, *, budget: Seconds, clock: Clock) -> tuple[tuple[str, ...], bool]:
    """Returns the URLs of the first service that has records, and whether they are peer URLs instead of client URLs.

    They are sorted by priority, then by falling weight. Raises NotSent if there are none, or the name servers do not answer
    within `budget`.
    """
    deadline = clock.now() + budget
    failure = ""
    for asked_count, service in enumerate(SERVICES):
        name = f"_{service}-{suffix}._tcp.{domain}" if suffix else f"_{service}._tcp.{domain}"
        remaining_s = deadline - clock.now()
        try:
            answer = dns.resolver.resolve(name, "SRV", lifetime=max(0.1, remaining_s / (len(SERVICES) - asked_count)))
        except (dns.resolver.NXDOMAIN, dns.resolver.NoAnswer):
            failure = "it has no such record"
        except dns.exception.DNSException as error:
            failure = str(error)
        else:
            records = sorted(
                (record for record in answer if isinstance(record, SRV)),
                key=lambda record: (record.priority, -record.weight, str(record.target)),
            )
            hosts = [addresses.join(record.target.to_text(omit_final_dot=True), record.port) for record in records]
            scheme = "https" if service.endswith("ssl") else "http"
            are_peer_urls = "server" in service  # the records `etcd-server` name the ports on which members reach each other
            return tuple(f"{scheme}://{host}" for host in hosts), are_peer_urls
    raise NotSent(
        f'no etcd was found by DNS under "{domain}"',
        detail=failure,
        hint=f"Look for SRV records with: dig SRV _etcd-client._tcp.{domain}",
    )
