"""The setting `pair`: the partner of this cluster at another site, and which of the two may accept writes. Pure.

It is part of `/config`, so that it changes together with `standby_cluster` in one compare-and-swap. The agents write it, by
the protocol in `pgctl.pair.rules.protocol`.

The two clusters change roles by a planned *switch*, or by an *emergency promotion* without the partner's consent. Each
change begins a new `Term`, which *names* the cluster that may accept writes.
"""

from collections.abc import Mapping
from contextlib import suppress
from enum import StrEnum
from types import MappingProxyType
from typing import NamedTuple

from pgctl.model.settings import proxy_setting
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.model.values import json_codec, json_values, merge
from pgctl.model.wal.lsns import Lsn

OWN_SETTINGS = ("pair", "standby_cluster", "pause", "proxy", "witness_sites", "accepted_findings", *merge.SLOT_SETTINGS)
"""The settings that the two clusters do not share, besides `postgresql.poolers`.

The slots are among them, because nobody would consume a slot at the other site.
"""

SLOT = "pgctl_standby_cluster"
"""The replication slot that the primary cluster keeps for the standby cluster."""


class Term(NamedTuple):
    """A period in which one cluster may accept writes: an odd number names the first cluster, an even one the second.

    `timeline` and `lsn` say where the WAL of the term before ends. After a planned switch that is the shutdown checkpoint.
    """

    number: int = 1
    timeline: int = 0
    lsn: Lsn = Lsn(0)
    forced: bool = False
    """The term began with an emergency promotion, or with its withdrawal. So the other cluster may have diverged."""
    declined: str = ""
    """Why the cluster that the previous term named has declined or withdrawn it. Empty for an ordinary term.

    That cluster has then begun this term, in order to give the right to accept writes back to its partner.
    """
    since: float = 0.0
    """When it began, in seconds since 1970."""

    @property
    def is_withdrawal(self) -> bool:
        """Whether the other cluster has withdrawn its emergency promotion by this term."""
        return self.forced and bool(self.declined)

    @property
    def rank(self) -> tuple[int, bool, bool, "Term"]:
        """The sort key of this term. Of two different terms, one is always the higher.

        With equal numbers an emergency promotion wins, because it makes the other cluster keep its WAL. Next, a term wins
        that does not give back the right to accept writes. The term's other fields only break a remaining tie.
        """
        return self.number, self.forced, not self.declined, self


class Step(StrEnum):
    """How far a cluster is with a change of roles."""

    SETTLED = "settled"
    STOPPING = "stopping"  # a switch is requested, and nothing has been promised yet
    HANDED_OVER = "handed over"  # the partner has not confirmed the term that names it
    FENCING = "fencing"  # an emergency promotion waits a moment for the partner to stop
    TAKING_OVER = "taking over"  # the term names this cluster, whose leader is not promoted yet


class Address(NamedTuple):
    """Where a member's agent and its server are reached."""

    api_url: str = ""
    conn_url: str = ""


class Pair(NamedTuple):
    """One cluster's record of the pair. `leader`, `members` and `proxy` are the partner's, as it last reported them."""

    id: str
    """Tells this pair from an earlier one with the same names."""
    partner: str
    first: bool = False
    """Whether this is the cluster that existed first."""
    term: Term = Term()
    step: Step = Step.SETTLED
    stopping: str = ""
    """The member that was asked to stop for a switch."""
    requests: int = 0
    """How many switches were requested here, so that a command can tell whether `failure` is about its own request."""
    failure: str = ""
    """Why the last request for a switch was withdrawn."""
    leader: str = ""
    members: Mapping[str, Address] = MappingProxyType({})
    proxy: Proxy = Proxy()
    partner_lost: bool = False
    """An operator has let this cluster accept writes without its partner, which has not confirmed the term since."""
    revocable: bool = False
    """The term is this cluster's emergency promotion, and the partner has never confirmed it."""
    abandoned_timeline: int = 0
    """Timelines up to this one may have commits that an emergency promotion has left behind at this site."""

    def is_named_by(self, term: Term) -> bool:
        """Returns whether that term lets this cluster accept writes."""
        return (term.number % 2 == 1) == self.first

    @property
    def is_primary(self) -> bool:
        """Whether the stored term names this cluster."""
        return self.is_named_by(self.term)

    @property
    def partner_may_be_promoted(self) -> bool:
        """Whether the partner could be promoted during an outage here, so that this cluster must ask it afterwards.

        That is not so if the partner has never had a leader, or if an operator has declared it lost.
        """
        # The partner has had a leader if it has reported one, if the roles have changed, or if it is the older cluster.
        partner_has_had_leader = bool(self.leader) or self.term.number > 1 or not self.first
        return partner_has_had_leader and not self.partner_lost

    def may_open(self, timeline: int) -> bool:
        """Returns whether this cluster may begin a timeline with that number.

        Both clusters share one WAL archive, so the first cluster uses the odd numbers and the second the even ones.
        """
        return (timeline % 2 == 1) == self.first


def read(value: object) -> Pair:
    """Reads the setting. Raises ValueError with the rest of a sentence that begins with its name."""
    document = json_values.fields(value)
    term = read_term(document.get("term"))
    has_names = json_values.text(document.get("id")) and json_values.text(document.get("partner"))
    if not has_names or term is None or document.get("step", Step.SETTLED) not in tuple(Step):
        raise ValueError("is not as the agents write it, with id, partner, term and step")
    return json_codec.read_stored(
        Pair,
        document,
        term=term,
        step=Step(str(document.get("step", Step.SETTLED))),
        members=read_members(document.get("members")),
        proxy=read_proxy(document.get("proxy")),
    )


def read_term(value: object) -> Term | None:
    """Reads a term. Returns None unless it has a positive number."""
    number = json_values.number(json_values.fields(value).get("number"))
    return json_codec.read_stored(Term, value) if number > 0 else None


def read_members(value: object) -> Mapping[str, Address]:
    return {name: json_codec.read_stored(Address, address) for name, address in json_values.fields(value).items()}


def read_proxy(value: object) -> Proxy:
    """Reads the partner's proxies. Unusable ones count as none, because they must not make the term unreadable."""
    with suppress(ValueError):
        return proxy_setting.read(value)
    return Proxy()


def to_mapping(value: object) -> object:
    """Returns the plain value of a record or of a part of one, without the fields that are empty."""
    if isinstance(value, tuple) and hasattr(value, "_asdict"):
        fields = {name: to_mapping(field) for name, field in value._asdict().items()}
        return {name: field for name, field in fields.items() if field}
    if isinstance(value, Mapping):
        return {name: to_mapping(item) for name, item in value.items()}
    if isinstance(value, tuple):
        return list(value)
    return value.value if isinstance(value, Step) else value
