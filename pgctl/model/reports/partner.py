"""The reports that the two clusters of a pair exchange, and what an agent remembers of them. Pure.

A pair is a primary cluster and a standby cluster at two sites; each is the other's partner. A term is a numbered period in
which one of them may accept writes (`pair_setting.Term`). The names of the fields of `Report` and `Link` are published.

A member needs evidence that its cluster is still the primary one, since the partner may have taken over. Whoever gives such
evidence *vouches* for the cluster, and a member that has it is *cleared*. A member notes in `Contact.vouched_at` when it got
evidence from others. It passes the age of its latest evidence on to the other members in `Report.cleared_ago`.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

from pgctl.model.settings import pair_setting
from pgctl.model.settings.pair_setting import Address, Term
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.model.values import json_codec, json_values
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant

LINK_BROKEN_AFTER = 6.0
"""Seconds without an answer after which the link counts as broken: two exchanges have failed by then."""


class Lag(NamedTuple):
    """How far the standby cluster is behind, as the primary measures it.

    `seconds` and `size` measure the WAL that the standby cluster has not replayed. `missing_seconds` and `missing_size`
    measure the WAL that it has not even received. Sizes are in bytes.
    """

    seconds: float = 0.0
    size: int = 0
    missing_seconds: float = 0.0
    missing_size: int = 0


class Report(NamedTuple):
    """What one member reports of its cluster.

    The state and the WAL positions are those of the member's own server, so they matter only if it is the leader.
    """

    pair_id: str
    cluster: str
    member: str
    term: Term = Term()
    reads_dcs: bool = False
    """Whether the member can read its DCS, so that `term` is current. Otherwise `term` is the last that it has read."""
    leader: str = ""
    members: Mapping[str, Address] = MappingProxyType({})
    running: int = 0
    """How many of the members run."""
    proxy: Proxy = Proxy()
    accepts_writes: bool = False
    streams: bool = False
    is_fenced: bool = False
    """The member knows that the partner has taken over, and neither its server nor its leader's is a primary any more."""
    paused_leader: str = ""
    """In maintenance mode: the leader, or the last one. Its fence is disarmed, so only its agent can stop its server."""
    cleared_ago: float | None = None
    """The age in seconds of the member's latest evidence that its cluster is the primary one; None if it has none."""
    obstacle: str = ""
    """Why the member's cluster could not take part in a planned switch now."""
    dcs_refuses_writes: bool = False
    """The member's last trial write was refused or timed out. So its cluster may be unable to store a change of roles."""
    asks_for_check: bool = False
    """The member stops its primary for a switch. The receiver is to check its DCS now, and to answer with any `obstacle`."""
    requests: int = 0
    """How many switchovers to the partner were requested in the member's cluster."""
    withdrawn: str = ""
    """Why the last of those requests was withdrawn."""
    version: int = 0
    timeline: int = 0
    received: Lsn = Lsn(0)
    replayed: Lsn = Lsn(0)
    last_commit: str = ""
    """The time of the last commit that the member's server has replayed."""
    kept_from: Lsn = Lsn(0)
    """The position from which the member's server retains WAL for the standby cluster."""
    lag: Lag | None = None
    repositories: tuple[str, ...] = ()
    """The hashes of the credentials of the cluster's first and second backup repository."""
    highest_timeline: int = 0
    """The highest timeline that the member knows of in those repositories, of whichever cluster."""
    settings: Mapping[str, object] | None = None
    """`/config`, from the leader of the primary cluster."""
    findings: Mapping[str, object] | None = None
    """The results of the member's trials, which test in advance what a promotion needs. The keys are as in its status."""
    hazard: str = ""
    """The `hazards.Hazard` that would make the cluster a bad primary even with all WAL, as the cluster's DCS shows it."""
    logical_slots: tuple[str, ...] = ()
    """The logical slots of the member's server. They do not move to the other site."""
    from_repository: str = ""
    """In an emergency promotion: the progress of the replay from the backup repositories, or its outcome, in words."""

    @property
    def leads(self) -> bool:
        """Whether the report is from the present leader of its cluster."""
        return self.reads_dcs and self.leader == self.member


class Contact(NamedTuple):
    """What this agent has heard of the partner. It is kept in memory only, so that a restarted agent has to ask."""

    pair_id: str = ""
    report: Report | None = None
    """The last report of the partner's leader, or of another member if the leader does not answer."""
    heard_at: Instant | None = None
    leader_heard_at: Instant | None = None
    """When another leader of this cluster last heard of the partner, as its member key showed."""
    asked_since: Instant | None = None
    """Since when this agent has asked without an answer."""
    failure: str = ""
    """Why this agent got no answer."""
    highest: Term | None = None
    """The highest term that any member of the partner has reported."""
    highest_at: Instant | None = None
    """When this agent first heard of the highest term."""
    vouched_at: Instant | None = None
    """When the partner, another member or an operator last confirmed that this cluster is the primary one."""
    own: Report | None = None
    """What this member last reported."""
    answers: Mapping[str, tuple[Instant, Report]] = MappingProxyType({})
    """The last report of each member of the partner, with the time at which it arrived."""
    has_failed_trial: bool = False
    """The last write that this member has tried in its own DCS, for the sake of its reports, has failed."""

    def silent_for(self, now: Instant) -> float:
        """Returns the seconds since the partner last answered this member or its leader, or since it was first asked."""
        answered_at = [moment for moment in (self.heard_at, self.leader_heard_at) if moment is not None]
        since = max(answered_at, default=self.asked_since)
        return 0.0 if since is None else max(0.0, now - since)

    def reports_since(self, moment: float) -> list[Report]:
        """Returns the last report of each member of the partner that has answered since that moment."""
        return [report for heard_at, report in self.answers.values() if heard_at >= moment]


class Link(NamedTuple):
    """The part of a `Contact` that a member publishes: its `own` last report, and that of the `partner`."""

    own: Report
    partner: Report | None = None
    silent_for: float = 0.0
    """Seconds since the partner last answered, or since it was first asked."""
    failure: str = ""
    answering: tuple[str, ...] = ()
    """The members of the partner that have answered lately. While they have a leader, only that one is asked."""


def read_report(value: object) -> Report | None:
    """Reads a report. Returns None unless the value names a pair and has a term."""
    document = json_values.fields(value)
    term = pair_setting.read_term(document.get("term"))
    if term is None or not json_values.text(document.get("pair_id")):
        return None
    lag = json_values.mapping(document.get("lag"))
    return json_codec.read_stored(
        Report,
        document,
        term=term,
        members=pair_setting.read_members(document.get("members")),
        proxy=pair_setting.read_proxy(document.get("proxy")),
        cleared_ago=json_values.seconds(document.get("cleared_ago")),
        lag=None if lag is None else json_codec.read_stored(Lag, lag),
        settings=json_values.mapping(document.get("settings")),
        findings=json_values.mapping(document.get("findings")),
    )


def write_report(report: Report) -> dict[str, object]:
    """Returns the report for JSON. It leaves out empty fields, except those in which 0 differs from unknown."""
    # `to_mapping` drops empty values at any depth. That would change the settings, so they are added afterwards.
    non_empty = json_values.fields(pair_setting.to_mapping(report._replace(settings=None)))
    lag = None if report.lag is None else report.lag._asdict()
    optional_fields = {"cleared_ago": report.cleared_ago, "lag": lag, "settings": report.settings}
    known_optional_fields = {name: value for name, value in optional_fields.items() if value is not None}
    return {**non_empty, **known_optional_fields}


def link_of(contact: Contact, now: Instant) -> Link | None:
    """Returns what a member publishes of its contact, or None if it has had no reason to talk to a partner."""
    if contact.own is None:
        return None
    answering = tuple(sorted(report.member for report in contact.reports_since(now - LINK_BROKEN_AFTER)))
    return Link(contact.own, contact.report, contact.silent_for(now), contact.failure, answering)


def write_link(link: Link) -> dict[str, object]:
    """Returns the link for JSON, without the settings, which may hold secrets."""
    reports = {"own": link.own, "partner": link.partner}
    shown = {name: write_report(report._replace(settings=None)) for name, report in reports.items() if report is not None}
    return {**shown, "silent_for": round(link.silent_for, 3), "failure": link.failure, "answering": list(link.answering)}


def read_link(value: object) -> Link | None:
    document = json_values.fields(value)
    own_report = read_report(document.get("own"))
    if own_report is None:
        return None
    return json_codec.read_stored(Link, document, own=own_report, partner=read_report(document.get("partner")))
