"""This module judges whether a cluster can get a partner, and whether a pair could switch roles now. It does no I/O.

The *partner* is the other cluster of a pair. A `Report` is what one member says about its cluster. A `Link` holds a
member's own report, the partner's last report, and how long the partner has not answered.

Each change of roles begins a new, numbered *term*. A *hazard* is a reason why a leader would be a bad primary even with all
WAL. The leaders find hazards by *trials*, which test in advance what a promotion needs, and a report has the results as its
`findings`.
"""

from collections.abc import Iterable
from datetime import datetime
from enum import StrEnum
from typing import NamedTuple

from pgctl.model.documents import report_document
from pgctl.model.failover import hazards, promotion_losses
from pgctl.model.failover.hazards import Hazard
from pgctl.model.members.member import Member
from pgctl.model.reports import partner
from pgctl.model.reports.partner import LINK_BROKEN_AFTER, Lag, Link, Report
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.settings.pair_setting import Pair
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.primitives.errors import Failure
from pgctl.primitives.units import show_duration

MAX_SWITCH_LAG = 5.0
"""Seconds of replay that a planned switch accepts. Writes would wait for them."""


class RemoteState(StrEnum):
    """This is the state of a remote primary that is not a partner, such as a plain PostgreSQL server."""

    WRITABLE = "writable"
    IN_TRANSITION = "in transition"  # it is starting or shutting down
    STANDBY = "standby"
    STOPPED = "stopped"  # its host refuses connections
    UNKNOWN = "unknown"


class Examination(NamedTuple):
    """This is what a standby leader has found out before its promotion, if its remote primary is not a partner."""

    remote: str = RemoteState.UNKNOWN
    has_all_wal: bool = False
    """Whether the last record that the standby leader has replayed is the remote primary's shutdown checkpoint."""
    hazard: str = ""
    """Why the standby leader would be a bad primary, to follow its name in a sentence."""
    losses: tuple[str, ...] = ()
    """What the promotion loses even if all WAL has arrived, such as the rows of unlogged tables."""

    @property
    def is_complete(self) -> bool:
        """Whether the remote primary is known to accept no writes, and to have no WAL that is missing here."""
        return self.has_all_wal and self.remote in (RemoteState.STOPPED, RemoteState.STANDBY)


def remote_obstacle(examination: Examination, leader: str) -> Failure | None:
    """Returns why the remote primary forbids the promotion of the standby leader, or None if nothing is known that does."""
    force_hint = "--force promotes all the same."
    if examination.remote == RemoteState.WRITABLE:
        hint = f"Stop it cleanly, or run `pgctl demote-cluster` there. {force_hint}"
        return Failure("the remote primary still accepts writes", hint=hint)
    if examination.remote == RemoteState.IN_TRANSITION:
        return Failure("the remote primary is starting or shutting down", hint=f"Try again in a moment. {force_hint}")
    if examination.remote == RemoteState.UNKNOWN or examination.has_all_wal:
        return None
    return Failure(
        f"the remote primary has stopped, but {leader} has not replayed its shutdown checkpoint",
        hint=f"Try again in a moment. If it crashed: start it, let {leader} stream, and stop it cleanly. {force_hint}",
    )


def link_from_statuses(statuses: Iterable[PeerStatus], pair: Pair, leader: str | None) -> Link | None:
    """Returns the link from the leader's status, because the other members' links are outdated.

    If there is no leader, it returns the link of the member that has heard from the partner most recently.
    """
    links = []
    for status in statuses:
        link = partner.read_link(status.report.pair)
        if link is not None and link.own.pair_id == pair.id and leader in (None, status.name):
            links.append(link)
    return min(links, key=lambda link: (link.partner is None, link.silent_for), default=None)


def is_broken(link: Link) -> bool:
    """Returns whether the partner has stopped answering, or has never answered although it was asked."""
    has_never_answered = link.partner is None and bool(link.failure)
    return link.silent_for > LINK_BROKEN_AFTER or has_never_answered


def unguarded_member(link: Link) -> str | None:
    """Returns the partner's last leader if nothing would stop its server: its fence is disarmed, and its agent is silent."""
    name = link.partner.paused_leader if link.partner is not None else ""
    return name if name and name not in link.answering else None


def partner_was_promoted(cluster: Cluster, link: Link | None) -> bool:
    """Returns whether a backup repository shows that the partner was promoted, while the two are out of contact."""
    pair = cluster.settings.pair
    in_contact = link is not None and link.partner is not None and not is_broken(link)
    if pair is None or not pair.is_primary or in_contact:
        return False
    return any(state.partner_term > pair.term.number for state in cluster.backup)


def describe_split_brain_fix(scope: str, pair: Pair) -> str:
    """Returns advice on how to end up with one primary cluster, after the partner was promoted out of contact."""
    return (
        f"if {pair.partner} is to continue, run `pgctl stop {scope}` here, and `pgctl start {scope}` once the link is back. "
        f"If {scope} is to continue, as after a drill, run `pgctl demote-cluster {pair.partner}` there, "
        "before the link returns"
    )


def restart_would_wait(pair: Pair, link: Link | None) -> bool:
    """Returns whether this primary cluster would have to ask its partner after an outage, and might get no answer."""
    is_answered = link is not None and link.partner is not None and link.partner.reads_dcs and not is_broken(link)
    return pair.is_primary and pair.partner_may_be_promoted and not is_answered


def describe_waiting_restart(scope: str, pair: Pair) -> str:
    return (
        f"after a power cut or a stop of all its servers, {scope} may accept no writes until {pair.partner} answers. "
        f"`pgctl promote-cluster` declares {pair.partner} lost"
    )


def terms_conflict(link: Link) -> bool:
    """Returns whether the clusters have different terms with the same number. Earlier releases have stored such terms."""
    partner_term = link.own.term if link.partner is None else link.partner.term
    return partner_term.number == link.own.term.number and partner_term != link.own.term


def last_commit_time(report: Report) -> datetime | None:
    """Returns when the last commit that the reporting member has replayed was made, or None if that is unknown."""
    committed_at, _ = json_values.timestamp(report.last_commit or None)
    return committed_at


def measured_lag(link: Link) -> Lag | None:
    """Returns the standby cluster's lag, as the primary cluster has last measured it."""
    return link.own.lag if link.own.accepts_writes or link.partner is None else link.partner.lag


def switch_obstacle(pair: Pair, link: Link | None, *, allow_hazard: bool = False) -> str | None:
    """Returns why a planned switch would be refused now, or None."""
    if link is None:
        return "the leader of this cluster does not answer"
    if link.partner is None or is_broken(link):
        return f"{pair.partner} does not answer"
    if obstacle := _obstacle_in_reports(link, link.partner) or _lag_obstacle(link):
        return obstacle
    standby = link.partner if pair.is_primary else link.own
    # Trials that have not finished could hide a hazard, so they are an obstacle too.
    why_hazards_are_unknown = hazards.why_unknown(_as_status(standby))
    if allow_hazard:
        return None
    if hazard := promotion_hazard(pair, link):
        return hazard
    return f"{standby.member} {why_hazards_are_unknown}" if why_hazards_are_unknown else None


def _obstacle_in_reports(link: Link, partner_report: Report) -> str | None:
    """Returns the obstacle that either leader reports, or the conflict between the two reports, or None."""
    if obstacle := link.own.obstacle or partner_report.obstacle:
        return obstacle
    if terms_conflict(link):
        return "the clusters disagree on their last change of roles"
    if link.own.term != partner_report.term:
        return "a change of roles is under way"
    if shared_names := common_names(link.own.members, partner_report.members):
        return f"both clusters have a member {shared_names[0]}"
    return None


def _lag_obstacle(link: Link) -> str | None:
    """Returns why the standby cluster's lag forbids a planned switch, or None."""
    lag = measured_lag(link)
    if lag is None:
        return "the lag of the standby cluster is not known yet"
    if lag.seconds > MAX_SWITCH_LAG:
        return f"the standby cluster is {show_duration(lag.seconds)} behind"
    return None


def promotion_hazard(pair: Pair, link: Link) -> str | None:
    """Returns why the standby cluster's leader would be a bad primary, by the checks of a switchover inside a cluster."""
    primary = link.own if pair.is_primary else link.partner
    standby = link.partner if pair.is_primary else link.own
    if standby is None:
        return None
    # Clients that connect through proxies would find none at the other site.
    if primary is not None and primary.proxy.hosts and not standby.proxy.hosts:
        return f"{standby.member} {hazards.describe(Hazard.PROXY)}"
    standby_cluster = Cluster(standby.cluster, settings=Settings(proxy=standby.proxy))
    hazard = hazards.of_promotion(standby_cluster, _as_status(standby), None if primary is None else _as_status(primary))
    return f"{standby.member} {hazard}" if hazard else None


def switch_losses(primary: Report) -> tuple[str, ...]:
    """Returns what a planned switch away from this primary loses."""
    slot_loss = (f"the logical slots ({', '.join(primary.logical_slots)})",) if primary.logical_slots else ()
    return (*slot_loss, *promotion_losses.of_any_switchover(_as_status(primary).report))


def _as_status(report: Report) -> PeerStatus:
    """Converts a report into a member's status, which the checks of an ordinary switchover take."""
    return PeerStatus(
        report.member, reachable=True, hazard=report.hazard, report=report_document.read_pgctl_fields(report.findings)
    )


def reporting_member(report: Report) -> Member:
    """Returns the member that has made the report, with the address of its REST API."""
    address = report.members.get(report.member)
    return Member.from_addresses(report.cluster, report.member, address.api_url if address else None)


def leaders(link: Link) -> list[Member]:
    """Returns the members that have made the link's two reports. Normally these are the leaders of the two clusters."""
    reports = filter(None, (link.own, link.partner))
    return [reporting_member(report) for report in reports if report.member in report.members]


def with_fresh_findings(link: Link, statuses: Iterable[PeerStatus]) -> Link:
    """Returns the link with the trials' findings from these statuses, because those in a report may be a minute old."""
    findings = {status.name: report_document.write_pgctl_fields(status.report) for status in statuses}

    def refresh(report: Report) -> Report:
        return report._replace(findings=findings.get(report.member) or report.findings)

    return link._replace(own=refresh(link.own), partner=None if link.partner is None else refresh(link.partner))


def common_names(own_names: Iterable[str], partner_names: Iterable[str]) -> list[str]:
    """Returns the member names that both clusters use.

    Such a name is harmful, because PostgreSQL would take the other site's member for its own synchronous standby.
    """
    lowercase_partner_names = {name.lower() for name in partner_names}
    return sorted(name for name in own_names if name.lower() in lowercase_partner_names)


def why_no_new_partner(cluster: Cluster) -> str | None:
    """Returns why this cluster cannot get a standby cluster now, or None."""
    if cluster.settings.pair is not None:
        return f"{cluster.scope} is paired with {cluster.settings.pair.partner} already; `pgctl unpair` ends that"
    if cluster.settings.standby_cluster is not None:
        return f"{cluster.scope} is a standby cluster itself"
    if cluster.upgrade.open or cluster.upgrade.keeper:
        return f"a major upgrade of {cluster.scope} is under way"
    return None if membership.is_leading(cluster.leader_member) else f"{cluster.scope} has no primary"
