"""What an agent finds out besides its cycles: what would not survive a promotion, whether clients get through, and what
an update has replaced. Pure.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

from pgctl.model import trials
from pgctl.model.diagnosis import Diagnosis, Page
from pgctl.model.peer_status import PeerStatus
from pgctl.model.trials import Failure
from pgctl.model.values import json_values


class Subscription(NamedTuple):
    database: str
    name: str


class ProxyProbe(NamedTuple):
    """What this host found twice in a row while `leader` was the primary."""

    leader: str = ""
    dead: tuple[str, ...] = ()
    """The clients' addresses whose port for writes leads to no server."""
    unreached: tuple[str, ...] = ()
    """The members whose port for the other hosts' proxies accepts no connection."""
    dead_poolers: tuple[str, ...] = ()
    """The clients' addresses at which no pooler answers, if the cluster has poolers."""


class Inspection(NamedTuple):
    """It is empty for a member that has not looked, such as one that runs Patroni."""

    subscriptions: tuple[Subscription, ...] = ()
    """Those that confirm rows to their publisher before a standby has them."""
    collations: Mapping[str, str] = MappingProxyType({})
    """The locale of each database, and each collation that an index names → the version of its library on this host."""
    proxy: ProxyProbe | None = None
    installed: str = ""
    """The release of pgctl that a new agent would run on this host."""
    new_binaries: bool = False
    """An update has replaced the program that its server runs."""
    unlogged_tables: tuple[str, ...] = ()
    """Some of them. A promotion empties them."""
    hazard: str = ""
    """The `hazards.Hazard` that it found when it last compared itself with a leader."""
    failures: tuple[Failure, ...] | None = None
    """The trials that have failed. It is None before the first ones."""
    damaged_pages: tuple[Page, ...] = ()
    """Those of `diagnosis`, which are in every status so that the other members can look for a sound copy."""
    holds_address: bool = False
    """The virtual address is on an interface of its host."""
    trials_under_way: bool = False
    """Somebody has asked for new trials, and `failures` are still those of the last ones."""
    trials_left: int = 0
    """The databases that the trials under way have yet to visit."""
    untried_databases: int = 0
    """The databases for which there is no result, or none that is recent enough for the last request."""
    diagnosis: Diagnosis = Diagnosis()
    """What only the detailed status has. `to_mapping` and `of` leave it out."""

    def sorts_unlike(self, other: "Inspection") -> tuple[str, ...]:
        """The locales of which both know a version, and not the same."""
        return tuple(name for name, version in self.collations.items() if other.collations.get(name, version) != version)


def to_mapping(found: Inspection) -> dict[str, object]:
    """The fields of a member's status; empty ones are left out."""
    fields: dict[str, object] = {
        "async_subscriptions": [each._asdict() for each in found.subscriptions],
        "collations": dict(found.collations),
        "proxy": found.proxy and found.proxy._asdict(),
        "installed": found.installed,
        "new_binaries": found.new_binaries,
        "unlogged_tables": list(found.unlogged_tables),
        "hazard": found.hazard,
        "damaged_pages": [page._asdict() for page in found.damaged_pages],
        "holds_address": found.holds_address,
        "trials_under_way": found.trials_under_way,
        "trials_left": found.trials_left,
        "untried_databases": found.untried_databases,
    }
    published = {name: value for name, value in fields.items() if value}
    if found.failures is not None:
        published["failed_trials"] = [failure._asdict() for failure in found.failures]
    return published


def proxy_probe(answer: PeerStatus) -> ProxyProbe | None:
    """Returns that part of `of` alone. A verdict needs it for every pair of members."""
    proxy = json_values.fields(json_values.fields(answer.body.get("pgctl")).get("proxy"))
    failures = (json_values.texts(proxy.get(key)) for key in ProxyProbe._fields[1:])
    return ProxyProbe(json_values.text(proxy.get("leader")) or "", *failures) if proxy else None


def of(answer: PeerStatus) -> Inspection:
    """What a member has published."""
    own = json_values.fields(answer.body.get("pgctl"))
    return Inspection(
        tuple(json_values.record(Subscription, each) for each in json_values.rows(own.get("async_subscriptions"))),
        {name: str(version) for name, version in json_values.fields(own.get("collations")).items()},
        proxy_probe(answer),
        json_values.text(own.get("installed")) or "",
        json_values.flag(own.get("new_binaries")),
        json_values.texts(own.get("unlogged_tables")),
        answer.hazard,
        trials.of(answer),
        tuple(json_values.record(Page, row) for row in json_values.rows(own.get("damaged_pages"))),
        json_values.flag(own.get("holds_address")),
        json_values.flag(own.get("trials_under_way")),
        json_values.number(own.get("trials_left")),
        json_values.number(own.get("untried_databases")),
    )
