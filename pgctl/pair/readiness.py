"""Whether a cluster can get a partner, and whether a pair could switch now. Pure."""

from collections.abc import Iterable
from enum import StrEnum
from typing import NamedTuple

from pgctl.model.documents import report_document
from pgctl.model.failover import hazards, promotion_losses
from pgctl.model.failover.hazards import Hazard
from pgctl.model.members.member import Member
from pgctl.model.reports import partner
from pgctl.model.reports.partner import Lag, Link, Report
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.settings.pair_setting import Pair
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import show_duration

SILENT_AFTER = 6.0
"""Seconds without an answer after which the link counts as broken: two exchanges have failed by then."""
MOST_LAG = 5.0
"""Seconds of replay that a planned switch accepts. Writes would wait for them."""


class Remote(StrEnum):
    """What became of a remote primary that is no partner, as the standby leader finds it."""

    WRITABLE = "writable"
    STANDBY = "standby"
    STOPPED = "stopped"  # its host refuses connections
    UNKNOWN = "unknown"


class Examination(NamedTuple):
    """`has_all_wal`: the last record that the standby leader has replayed is the remote primary's shutdown checkpoint."""

    remote: str = Remote.UNKNOWN
    has_all_wal: bool = False
    hazard: str = ""
    """Why the standby leader would be a bad primary, to follow its name in a sentence."""
    losses: tuple[str, ...] = ()
    """What its promotion loses even with all WAL."""


def link_in(answers: Iterable[PeerStatus], pair: Pair, leader: str | None) -> Link | None:
    """Returns the link as the leader shows it, or without a leader the one that was used last. Others have old ones."""
    links = []
    for answer in answers:
        link = partner.read_link(answer.report.pair)
        if link is not None and link.own.pair_id == pair.id and leader in (None, answer.name):
            links.append(link)
    return min(links, key=lambda link: (link.partner is None, link.silent_for), default=None)


def is_broken(link: Link) -> bool:
    return link.silent_for > SILENT_AFTER or (link.partner is None and bool(link.failure))


def partner_was_promoted(cluster: Cluster, link: Link | None) -> bool:
    """Returns whether only a backup repository shows this cluster that its partner has become the primary one."""
    pair = cluster.settings.pair
    in_contact = link is not None and link.partner is not None and not is_broken(link)
    if pair is None or not pair.is_primary or in_contact:
        return False
    return any(state.partner_term > pair.term.number for state in cluster.backup)


def describe_ways_out(scope: str, pair: Pair) -> str:
    """Says how either cluster becomes the only primary one, after the partner was promoted out of contact."""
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
    """Returns whether the clusters have different terms of one number, which an earlier release does not resolve."""
    theirs = link.own.term if link.partner is None else link.partner.term
    return theirs.number == link.own.term.number and theirs != link.own.term


def lag_of(link: Link) -> Lag | None:
    """Returns the lag as the primary cluster has last measured it."""
    return link.own.lag if link.own.accepts_writes or link.partner is None else link.partner.lag


def switch_obstacle(pair: Pair, link: Link | None, *, allow_hazard: bool = False) -> str | None:
    """Returns why a planned switch would be refused now, or None."""
    if link is None:
        return "the leader of this cluster does not answer"
    if link.partner is None or is_broken(link):
        return f"{pair.partner} does not answer"
    if obstacle := link.own.obstacle or link.partner.obstacle:
        return obstacle
    if terms_conflict(link):
        return "the clusters disagree on their last change of roles"
    if link.own.term != link.partner.term:
        return "a change of roles is under way"
    if same := common_names(link.own.members, link.partner.members):
        return f"both clusters have a member {same[0]}"
    lag = lag_of(link)
    if lag is None:
        return "the lag of the standby cluster is not known yet"
    if lag.seconds > MOST_LAG:
        return f"the standby cluster is {show_duration(lag.seconds)} behind"
    standby = link.partner if pair.is_primary else link.own
    untried = hazards.why_unknown(_as_status(standby))
    return None if allow_hazard else hazard(pair, link) or (untried and f"{standby.member} {untried}")


def hazard(pair: Pair, link: Link) -> str | None:
    """Returns why the standby cluster's leader would be a bad primary, by the checks of a switchover inside a cluster."""
    primary, standby = (link.own, link.partner) if pair.is_primary else (link.partner, link.own)
    if standby is None:
        return None
    if primary is not None and primary.proxy.hosts and not standby.proxy.hosts:
        return f"{standby.member} {hazards.describe(Hazard.PROXY)}"
    site = Cluster(standby.cluster, settings=Settings(proxy=standby.proxy))
    text = hazards.of_promotion(site, _as_status(standby), None if primary is None else _as_status(primary))
    return text and f"{standby.member} {text}"


def losses(primary: Report) -> tuple[str, ...]:
    """Returns what a planned switch away from this primary loses."""
    slots = (f"the logical slots ({', '.join(primary.logical_slots)})",) if primary.logical_slots else ()
    return (*slots, *promotion_losses.of_any_switchover(_as_status(primary).report))


def _as_status(report: Report) -> PeerStatus:
    return PeerStatus(report.member, True, hazard=report.hazard, report=report_document.read_pgctl_fields(report.findings))


def author(report: Report) -> Member:
    """Returns the member that has made that report."""
    address = report.members.get(report.member)
    return Member.from_addresses(report.cluster, report.member, address.api_url if address else None)


def leaders(link: Link) -> list[Member]:
    """Returns the member that speaks for each cluster."""
    reports = filter(None, (link.own, link.partner))
    return [author(report) for report in reports if report.member in report.members]


def with_trials(link: Link, answers: Iterable[PeerStatus]) -> Link:
    """Returns the link with the findings in these answers, because those in a report may be a minute old."""
    findings = {answer.name: report_document.write_pgctl_fields(answer.report) for answer in answers}

    def renewed(report: Report) -> Report:
        return report._replace(findings=findings.get(report.member) or report.findings)

    return link._replace(own=renewed(link.own), partner=None if link.partner is None else renewed(link.partner))


def common_names(ours: Iterable[str], theirs: Iterable[str]) -> list[str]:
    """Returns the names that both clusters use. PostgreSQL would take the other site's member for a synchronous standby."""
    known = {name.lower() for name in theirs}
    return sorted(name for name in ours if name.lower() in known)


def why_no_new_partner(cluster: Cluster) -> str | None:
    """Returns why this cluster cannot get a standby cluster now, or None."""
    if cluster.settings.pair is not None:
        return f"{cluster.scope} is paired with {cluster.settings.pair.partner} already; `pgctl unpair` ends that"
    if cluster.settings.standby_cluster is not None:
        return f"{cluster.scope} is a standby cluster itself"
    if cluster.upgrade.open or cluster.upgrade.keeper:
        return f"a major upgrade of {cluster.scope} is under way"
    return None if membership.is_leading(cluster.leader_member) else f"{cluster.scope} has no primary"
