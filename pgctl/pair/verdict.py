"""What this feature adds to the verdict on a cluster: its partner, and whether a standby cluster gets WAL. Pure."""

from collections.abc import Callable, Iterable, Iterator
from datetime import UTC, datetime

from pgctl.model.event_history.events import EventKind
from pgctl.model.members.member import Role
from pgctl.model.reports.partner import Link, Report
from pgctl.model.settings.pair_setting import Pair, Step
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.pair import readiness
from pgctl.primitives.units import show_bytes, show_duration, show_moment
from pgctl.verdict.checks import Check, Extension, Impact, needing_dcs
from pgctl.verdict.finding import Finding, Severity
from pgctl.verdict.reading import Reading

_FAR_BEHIND = 60.0
"""Seconds of lag that need a person."""
_CLOCK_SKEW = 2.0
_STANDBY_CLUSTER = "Standby cluster"
_FOLLOWS = "Follows"
_AT_RISK = "At risk"
_PROMOTE = "pgctl promote-cluster"


def link_of(reading: Reading, pair: Pair) -> Link | None:
    return readiness.link_in(reading.answers, pair, reading.cluster.leader_name if reading.cluster else None)


def _paired(find: Callable[[Reading, Pair, Link], Iterable[Finding]]) -> Callable[[Reading], Iterable[Finding]]:
    """Wraps a check so that it runs only if a member has said how it reaches the partner."""

    def run(reading: Reading) -> Iterable[Finding]:
        pair = reading.known_cluster.settings.pair if reading.known_cluster else None
        link = link_of(reading, pair) if pair else None
        return find(reading, pair, link) if pair and link else ()

    return run


def _promoted_partner(reading: Reading) -> Iterator[Finding]:
    """Reports a promotion that only the repository shows. This cluster keeps serving, because it may be a drill."""
    cluster = reading.known_cluster
    pair = cluster.settings.pair if cluster else None
    if cluster and pair and readiness.partner_was_promoted(cluster, link_of(reading, pair)):
        yield Finding(
            f"{pair.partner} was promoted while the sites were out of contact",
            "it has recorded that in the backup repository, which would not show a withdrawal",
            readiness.describe_ways_out(reading.scope, pair),
        )


def _waiting_for_partner(reading: Reading, pair: Pair, link: Link) -> Iterator[Finding]:
    """Reports a cluster that accepts no writes until it hears of its partner, and names the way out."""
    if link.own.accepts_writes or not readiness.is_broken(link):
        return
    evidence = link.failure or "no answer in time"
    remedy = (
        f"restore the link, and the cluster continues by itself. If you cannot, run `pgctl status` at {pair.partner}. "
        f"Run `{_PROMOTE}` here only if {pair.partner} accepts no writes and will not be promoted"
    )
    if pair.step is Step.HANDED_OVER:
        yield Finding(f"{reading.scope} has handed over to {pair.partner}, which has not confirmed that", evidence, remedy)
    elif pair.step is Step.TAKING_OVER and not pair.term.forced:
        problem = f"the last WAL of {pair.partner} has not reached {link.own.member}"
        yield Finding(problem, evidence, f"start the member that has it, or restore the link. `{_PROMOTE}` accepts its loss")
    elif reading.known_cluster and readiness.partner_was_promoted(reading.known_cluster, link):
        return
    elif pair.is_primary and link.own.cleared_ago is None:
        problem = f"{reading.scope} was out of service, and cannot ask {pair.partner} whether that was promoted meanwhile"
        yield Finding(problem, evidence, remedy)


def _no_primary_cluster(reading: Reading, pair: Pair, link: Link) -> Iterator[Finding]:
    """Reports a standby cluster that knows of no primary. If the other site is lost, only this one can say so."""
    if link.own.accepts_writes or reading.known_cluster is None or reading.known_cluster.settings.standby_cluster is None:
        return
    if readiness.is_broken(link):
        if _still_gets_commits(reading, link):
            return
        problem = f"{reading.scope} is a standby cluster, and {pair.partner} is lost or cut off"
        evidence = link.failure or "no answer in time"
        remedy = f"find out whether clients still write at {pair.partner}. Only if they do not, run `{_PROMOTE}`"
    elif link.partner is not None and not link.partner.accepts_writes:
        problem = f"neither {reading.scope} nor {pair.partner} has a primary that answers"
        evidence = link.partner.obstacle or f"{link.partner.member} reports this"
        remedy = f"`pgctl explain` at {reading.scope if pair.is_primary else pair.partner} says why"
    else:
        return
    yield Finding(problem, evidence, remedy, follows=(("pair-waits", ""),))


def _still_gets_commits(reading: Reading, link: Link) -> bool:
    """Returns whether the partner's server has sent commits since its agents fell silent, as behind a closed REST port."""
    at = json_values.timestamp(link.own.last_commit or None)[0]
    if at is None or not link.own.streams:
        return False
    return 0 <= (reading.now - at).total_seconds() + _CLOCK_SKEW < link.silent_for - readiness.SILENT_AFTER


def _broken_link(reading: Reading, pair: Pair, link: Link) -> Iterator[Finding]:
    if not readiness.is_broken(link):
        return
    check = f"check the hosts of {pair.partner} and the network between the sites"
    lost = "If it is permanently lost, run `pgctl unpair`" if pair.is_primary else f"If that site is lost, run `{_PROMOTE}`"
    yield Finding(
        f"no member of {pair.partner} has answered for {show_duration(link.silent_for)}",
        link.failure or "no answer in time",
        f"{check}. {lost}",
        follows=(("pair-waits", ""), ("pair-promoted", "")),
    )


def _standby_cluster(reading: Reading, pair: Pair, link: Link) -> Iterator[Finding]:
    """Reports a standby cluster that answers and does not keep up. It reports a missing stream itself."""
    if link.partner is None or readiness.is_broken(link):
        return
    name = pair.partner if pair.is_primary else reading.scope
    lag = readiness.lag_of(link)
    where = f"`pgctl status` at {name} says why"
    if pair.is_primary and link.own.accepts_writes and not link.partner.streams:
        yield Finding(
            f"the standby cluster {name} receives no WAL", link.partner.obstacle or "its leader reports this", where
        )
    elif lag is not None and lag.seconds > _FAR_BEHIND:
        evidence = f"it has {show_bytes(lag.size)} to replay, of which {show_bytes(lag.missing_size)} have not arrived"
        remedy = "check the bandwidth between the sites, and the disk of its leader"
        problem = f"the standby cluster {name} is {show_duration(lag.seconds)} behind"
        yield Finding(problem, evidence, remedy, follows=(("remote-primary", ""),))


def _conflicting_terms(reading: Reading, pair: Pair, link: Link) -> Iterator[Finding]:
    if readiness.terms_conflict(link) and not readiness.is_broken(link):
        yield Finding(
            f"{reading.scope} and {pair.partner} disagree on their last change of roles",
            f"they have different records of term {link.own.term.number}",
            "upgrade pgctl on the hosts of both sites, and the agents resolve this",
        )


def _common_names(reading: Reading, pair: Pair, link: Link) -> Iterator[Finding]:
    for name in readiness.common_names(link.own.members, pair.members):
        remedy = "on one of the two hosts run `pgctl leave`, and join again with --name"
        yield Finding(f"{pair.partner} has a member {name} too", "PostgreSQL knows standbys by their names", remedy, name)


def _other_proxies(reading: Reading, pair: Pair, link: Link) -> Iterator[Finding]:
    here = link.own.proxy
    if pair.leader and (bool(here.hosts), here.pooler) != (bool(pair.proxy.hosts), pair.proxy.pooler):
        remedy = "run `pgctl setup` at both sites with the same choice of --proxy and --pooler"
        yield Finding(f"{pair.partner} does not have the same proxies as {reading.scope}", "their settings differ", remedy)


def _remote_primary(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports a standby cluster whose leader does not stream, with or without a partner."""
    remote = cluster.settings.standby_cluster
    leader = cluster.leader_member
    if remote is None or leader is None or leader.role != Role.STANDBY_LEADER:
        return
    is_to_stream = reading.picture.members[leader.name].expected.is_to_stream
    if membership.is_leading(leader) and is_to_stream and not membership.is_streaming(leader):
        yield Finding(
            f"the standby cluster receives no WAL from {remote.host or 'localhost'}",
            f"its leader {leader.name} does not stream",
            f"`{reading.command('explain', leader.name)}` says why",
            leader.name,
            follows=(("pair-waits", ""), ("pair-link", ""), ("primary-cluster", "")),
        )


# --- the lines of `pgctl status` --------------------------------------------------------------------------------------


def _lines(reading: Reading) -> Iterator[tuple[str, str]]:
    cluster = reading.known_cluster
    pair = cluster.settings.pair if cluster else None
    if cluster is None or pair is None:
        return
    link = link_of(reading, pair)
    if readiness.partner_was_promoted(cluster, link):
        yield _STANDBY_CLUSTER, f"none; {pair.partner} was promoted"
        yield _AT_RISK, f"all commits that {pair.partner} lacks are set aside on contact, unless its promotion is withdrawn"
        return
    yield _STANDBY_CLUSTER if pair.is_primary else _FOLLOWS, _partner_line(pair, link)
    if link is not None and (link.own.accepts_writes or not pair.is_primary):
        yield _AT_RISK, at_risk(reading.scope, pair, link)
    if link is not None and link.own.cleared_ago is not None and readiness.restart_would_wait(pair, link):
        yield "Restart", readiness.describe_waiting_restart(reading.scope, pair)
    if left_behind := _left_behind(cluster, pair):
        yield "Left behind", left_behind


def _partner_line(pair: Pair, link: Link | None) -> str:
    if link is None:
        return f"{pair.partner}; the leader has not said how that is"
    if link.partner is None or readiness.is_broken(link):
        declared = ", and is declared lost" if pair.partner_lost else ""
        return f"{pair.partner}, which has not answered for {show_duration(link.silent_for)}{declared}"
    state = f"{pair.partner}, {link.partner.running} of {len(link.partner.members)} members"
    if (lag := readiness.lag_of(link)) is not None:
        state += f", {show_duration(lag.seconds)} behind" if pair.is_primary else f", {show_duration(lag.seconds)} ahead"
    obstacle = readiness.switch_obstacle(pair, link)
    return f"{state}; {'ready for a switchover' if obstacle is None else f'no switchover now: {obstacle}'}"


def at_risk(scope: str, pair: Pair, link: Link) -> str:
    """Says what the loss of the primary cluster's site would cost now."""
    site = f"the site of {scope if pair.is_primary else pair.partner}"
    lag = readiness.lag_of(link)
    if not pair.is_primary and (readiness.is_broken(link) or lag is None or not link.own.streams):
        return f"losing {site} would lose what it has committed since {_last_commit(link.own)}"
    if lag is None:
        return f"unknown, because {pair.partner} has reported no position"
    if readiness.is_broken(link):
        return f"losing {site} could lose the commits of the last {show_duration(max(lag.missing_seconds, link.silent_for))}"
    if not lag.missing_size:
        return f"losing {site} would lose only the commits that are on their way"
    amount = f"{show_duration(lag.missing_seconds)} of commits ({show_bytes(lag.missing_size)} of WAL)"
    return f"losing {site} would lose {amount}"


def _last_commit(report: Report) -> str:
    at = json_values.timestamp(report.last_commit or None)[0]
    return "the last WAL arrived" if at is None else show_moment(at)


def _left_behind(cluster: Cluster, pair: Pair) -> str | None:
    """Says what the members have set aside since the partner's emergency promotion. The one with the most is named."""
    if pair.is_primary or not pair.term.forced:
        return None
    since = datetime.fromtimestamp(pair.term.since, UTC)
    losses = [
        (event.lost.commits or 0, event.lost.size, str(event.lost), event.member)
        for event in cluster.event_history.events
        if event.what == EventKind.REINITIALIZE
        and event.lost is not None
        and (json_values.timestamp(event.at)[0] or since) > since
    ]
    if not losses:
        return None
    *_, amount, member = max(losses)
    took_over = f"which {'got its role back' if pair.term.is_withdrawal else 'took over'} at {show_moment(since)}"
    return f"{amount} never reached {pair.partner}, {took_over}: {member} keeps them beside its data, in *.diverged-DATE"


def _gauges(reading: Reading) -> Iterator[tuple[str, str, float]]:
    """Only the leader has figures of the partner, and a figure that is not known is left out."""
    pair = reading.known_cluster.settings.pair if reading.known_cluster else None
    if pair is None:
        return
    yield "pgctl_pair_primary", "1 if this is the primary cluster of its pair", pair.is_primary
    if (link := link_of(reading, pair)) is None:
        return
    yield "pgctl_pair_silent_seconds", "Seconds since the other cluster last answered", link.silent_for
    yield "pgctl_pair_switch_ready", "1 if a planned switch would be accepted", not readiness.switch_obstacle(pair, link)
    lag = readiness.lag_of(link)
    if lag is not None and (pair.is_primary or not readiness.is_broken(link)):
        if not readiness.is_broken(link):  # otherwise its position is old, and gives only the most that is at risk
            yield "pgctl_pair_lag_seconds", "Seconds by which the standby cluster's replay is behind", lag.seconds
        yield "pgctl_pair_at_risk_seconds", "Seconds of WAL that the standby cluster has not received", lag.missing_seconds
        yield "pgctl_pair_at_risk_bytes", "The same in bytes", lag.missing_size


_LOST_WITH_SITE = "What is committed meanwhile is lost with the primary's site."
_ERROR = Severity.ERROR
_WARNING = Severity.WARNING

CHECKS = (
    Check("pair-promoted", _ERROR, "Both clusters may accept writes, and the commits of one will be set aside.",
          _promoted_partner, Impact.PROBLEM, after="store-alarm", is_outage=True),
    Check("pair-waits", _ERROR, "No writes are accepted here meanwhile.", _paired(_waiting_for_partner), Impact.PROBLEM,
          after="store-alarm", is_outage=True),
    Check("primary-cluster", _ERROR, "Clients may be unable to write at either site.", _paired(_no_primary_cluster),
          Impact.PROBLEM, after="standby", is_outage=True),
    Check("pair-link", _ERROR, _LOST_WITH_SITE, _paired(_broken_link), Impact.RISK, after="standby"),
    Check("remote-primary", _ERROR, _LOST_WITH_SITE, needing_dcs(_remote_primary), Impact.RISK, after="standby"),
    Check("standby-cluster", _ERROR, _LOST_WITH_SITE, _paired(_standby_cluster), Impact.RISK, after="standby"),
    Check("pair-terms", _ERROR, "Settings do not reach the standby cluster, and a switchover to it is refused.",
          _paired(_conflicting_terms), Impact.RISK, after="standby"),
    Check("pair-names", _ERROR, "A commit may count as synchronous, and be lost in a failover.", _paired(_common_names),
          Impact.RISK, after="standby"),
    Check("pair-proxies", _WARNING, "Applications that connect through the proxies cannot follow a switch.",
          _paired(_other_proxies), after="standby"),
)  # fmt: skip

EXTENSION = Extension(CHECKS, _lines, (_STANDBY_CLUSTER, _FOLLOWS, _AT_RISK), _gauges)
