"""This module adds a pair's checks, status lines and metrics to the verdict on a cluster. It does no I/O.

The *partner* is the other cluster of the pair. The `Link` holds the last reports of both clusters' leaders, and how long
the partner has not answered. `CHECKS`, at the end, lists the checks. A finding's `follows` names the checks that would
explain it.

Each change of roles begins a numbered *term*, which is `forced` if an emergency promotion began it. The promoted cluster
may *withdraw* that promotion, which gives the primary role back to its partner in another forced term. The link is
*broken* once the partner has not answered for a few seconds.
"""

from collections.abc import Callable, Iterable, Iterator
from datetime import UTC, datetime

from pgctl.model.event_history.events import EventKind
from pgctl.model.reports.partner import LINK_BROKEN_AFTER, Link, Report
from pgctl.model.server import error_messages
from pgctl.model.server.error_messages import Subject
from pgctl.model.settings.pair_setting import Pair, Step
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.pair import readiness
from pgctl.primitives.units import show_bytes, show_duration, show_moment
from pgctl.verdict import availability, failures, waits
from pgctl.verdict.checks import Check, Extension, Impact, needing_dcs
from pgctl.verdict.finding import ANY_MEMBER, Finding, Severity
from pgctl.verdict.reading import Reading

_MAX_LAG = 60.0
"""Seconds of replication lag above which the standby cluster is reported."""
_CLOCK_SKEW = 2.0
"""Seconds by which the clocks of the two sites may differ."""
_STANDBY_CLUSTER_LABEL = "Standby cluster"
_FOLLOWS_LABEL = "Follows"
_AT_RISK_LABEL = "At risk"
_PROMOTE_COMMAND = "pgctl promote-cluster"


def _find_link(reading: Reading, pair: Pair) -> Link | None:
    return readiness.link_from_statuses(reading.answers, pair, reading.cluster.leader_name if reading.cluster else None)


def _knows_it_is_primary(link: Link) -> bool:
    """Returns whether the reporting member has evidence that its cluster is still the primary one of the pair."""
    return link.own.cleared_ago is not None


def _needing_link(find: Callable[[Reading, Pair, Link], Iterable[Finding]]) -> Callable[[Reading], Iterable[Finding]]:
    """Wraps a check so that it runs only if the cluster has a partner, and a member has reported its link."""

    def run(reading: Reading) -> Iterable[Finding]:
        pair = reading.known_cluster.settings.pair if reading.known_cluster else None
        link = _find_link(reading, pair) if pair else None
        return find(reading, pair, link) if pair and link else ()

    return run


def _promoted_partner(reading: Reading) -> Iterator[Finding]:
    """Reports a promotion of the partner that only the backup repository shows.

    This cluster keeps accepting writes, because the promotion may be a drill.
    """
    cluster = reading.known_cluster
    pair = cluster.settings.pair if cluster else None
    if cluster and pair and readiness.partner_was_promoted(cluster, _find_link(reading, pair)):
        yield Finding(
            f"{pair.partner} was promoted while the clusters were out of contact",
            "it has recorded that in the backup repository, which would not show a withdrawal",
            readiness.describe_split_brain_fix(reading.scope, pair),
        )


def _unguarded_partner(reading: Reading, pair: Pair, link: Link) -> Iterator[Finding]:
    """Reports the partner's last leader after an emergency promotion here, if nothing is known to have stopped it."""
    name = readiness.unguarded_member(link)
    if name and pair.is_primary and pair.term.forced and link.own.accepts_writes and not readiness.is_broken(link):
        yield Finding(
            f"{name} of {pair.partner} may still accept writes",
            f"its agent does not answer, and maintenance mode at {pair.partner} has disarmed its fence",
            f"start the agent on {name}, which stops the server. If that host is off, run `pgctl resume` at {pair.partner}",
        )


def _two_primaries(reading: Reading) -> Iterator[Finding]:
    yield from _promoted_partner(reading)
    yield from _needing_link(_unguarded_partner)(reading)


def _waiting_for_partner(reading: Reading, pair: Pair, link: Link) -> Iterator[Finding]:
    """Reports a cluster that accepts no writes until its unreachable partner answers."""
    if link.own.accepts_writes or not readiness.is_broken(link):
        return
    evidence = link.failure or "no answer in time"
    remedy = (
        f"restore the link, and the cluster continues by itself. If you cannot, run `pgctl status` at {pair.partner}. "
        f"Run `{_PROMOTE_COMMAND}` here only if {pair.partner} accepts no writes and will not be promoted"
    )
    if pair.step is Step.HANDED_OVER:
        yield Finding(f"{reading.scope} has handed over to {pair.partner}, which has not confirmed that", evidence, remedy)
    elif pair.step is Step.TAKING_OVER and not pair.term.forced:
        problem = f"the last WAL of {pair.partner} has not reached {link.own.member}"
        yield Finding(
            problem, evidence, f"start the member that has it, or restore the link. `{_PROMOTE_COMMAND}` accepts its loss"
        )
    elif reading.known_cluster and readiness.partner_was_promoted(reading.known_cluster, link):
        return  # `_promoted_partner` reports this
    elif pair.is_primary and not _knows_it_is_primary(link):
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
        remedy = f"find out whether clients still write at {pair.partner}. Only if they do not, run `{_PROMOTE_COMMAND}`"
    elif link.partner is not None and not link.partner.accepts_writes:
        problem = f"neither {reading.scope} nor {pair.partner} has a primary that answers"
        evidence, remedy = _why_neither_is_primary(reading, pair, link.own, link.partner)
    else:
        return
    yield Finding(problem, evidence, remedy, follows=(("pair-waits", ANY_MEMBER),))


def _why_neither_is_primary(reading: Reading, pair: Pair, own: Report, partner: Report) -> tuple[str, str]:
    """Returns the evidence and the remedy. Both clusters go by the higher term, so they point to the same one."""
    latest_term = max(own.term, partner.term, key=lambda term: term.rank)
    named, other = (own, partner) if pair.is_named_by(latest_term) else (partner, own)
    evidence = named.obstacle or f"{named.member} reports this"
    if named.dcs_refuses_writes:
        remedy = f"make the DCS of {named.cluster} accept writes again"
        is_handover = not (latest_term.forced or latest_term.declined)  # after any other term `other` may lack commits
        if is_handover and named.term != other.term:  # it has not stored the handover, so it has accepted no commit
            remedy += f". Or take the role back with `{_PROMOTE_COMMAND}` at {other.cluster}, which loses nothing"
        return evidence, remedy
    if named is own:
        return evidence, f"`{reading.explain_command()}` says why {reading.scope} is not promoted"
    return evidence, f"`pgctl status` at {pair.partner} says why, and what to do"


def _still_gets_commits(reading: Reading, link: Link) -> bool:
    """Returns whether commits of the partner have arrived that were made after the link broke.

    The partner's primary still runs then, and perhaps only the REST port is blocked.
    """
    committed_at = readiness.last_commit_time(link.own)
    if committed_at is None or not link.own.streams:
        return False
    seconds_since_break = link.silent_for - LINK_BROKEN_AFTER
    # The other site's clock has dated the commit, so the commit may be older than it seems.
    apparent_commit_age = (reading.now - committed_at).total_seconds()
    max_commit_age = apparent_commit_age + _CLOCK_SKEW
    if max_commit_age < 0:  # the commit is dated in the future, so that clock proves nothing
        return False
    return max_commit_age < seconds_since_break


def _broken_link(reading: Reading, pair: Pair, link: Link) -> Iterator[Finding]:
    if not readiness.is_broken(link):
        return
    advice = f"check the hosts of {pair.partner} and the network between the sites"
    advice_if_lost = (
        "If it is permanently lost, run `pgctl unpair`"
        if pair.is_primary
        else f"If that site is lost, run `{_PROMOTE_COMMAND}`"
    )
    yield Finding(
        f"no member of {pair.partner} has answered for {show_duration(link.silent_for)}",
        link.failure or "no answer in time",
        f"{advice}. {advice_if_lost}",
        follows=(("pair-waits", ANY_MEMBER), ("pair-promoted", ANY_MEMBER)),
    )


def _lagging_standby_cluster(reading: Reading, pair: Pair, link: Link) -> Iterator[Finding]:
    """Reports a standby cluster that answers, but lags or receives no WAL.

    Only the primary cluster reports a missing stream here. In the standby cluster, `_leader_not_streaming` does.
    """
    if link.partner is None or readiness.is_broken(link):
        return
    standby_scope = pair.partner if pair.is_primary else reading.scope
    lag = readiness.measured_lag(link)
    see_status = f"`pgctl status` at {standby_scope} says why"
    if pair.is_primary and link.own.accepts_writes and not link.partner.streams:
        yield Finding(
            f"the standby cluster {standby_scope} receives no WAL",
            link.partner.obstacle or "its leader reports this",
            see_status,
        )
    elif lag is not None and lag.seconds > _MAX_LAG:
        evidence = f"it has {show_bytes(lag.size)} to replay, of which {show_bytes(lag.missing_size)} have not arrived"
        remedy = "check the bandwidth between the sites, and the disk of its leader"
        problem = f"the standby cluster {standby_scope} is {show_duration(lag.seconds)} behind"
        yield Finding(problem, evidence, remedy, follows=(("remote-primary", ANY_MEMBER),))


def _conflicting_terms(reading: Reading, pair: Pair, link: Link) -> Iterator[Finding]:
    if readiness.terms_conflict(link) and not readiness.is_broken(link):
        yield Finding(
            f"{reading.scope} and {pair.partner} disagree on their last change of roles",
            f"they have different records of term {link.own.term.number}",
            "wait until the leaders of both clusters have resolved this",
        )


def _common_names(reading: Reading, pair: Pair, link: Link) -> Iterator[Finding]:
    for name in readiness.common_names(link.own.members, pair.members):
        remedy = "on one of the two hosts run `pgctl leave`, and join again with --name"
        yield Finding(f"{pair.partner} has a member {name} too", "PostgreSQL knows standbys by their names", remedy, name)


def _different_proxies(reading: Reading, pair: Pair, link: Link) -> Iterator[Finding]:
    """Reports that only one of the two sites has proxies, or that their poolers differ."""
    own_proxy = link.own.proxy
    is_same_choice = bool(own_proxy.hosts) == bool(pair.proxy.hosts) and own_proxy.pooler == pair.proxy.pooler
    has_partner_reported = bool(pair.leader)
    if has_partner_reported and not is_same_choice:
        remedy = "run `pgctl setup` in both clusters with the same choice of --proxy and --pooler"
        yield Finding(f"{pair.partner} does not have the same proxies as {reading.scope}", "their settings differ", remedy)


def _leader_not_streaming(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports a standby cluster whose leader does not stream, with or without a partner."""
    leader = cluster.leader_member
    if leader is not None and (problem := availability.lost_remote_primary(reading.picture._replace(cluster=cluster))):
        cause = error_messages.show(
            error_messages.of_last_attempt(reading.failures(leader.name, Subject.SERVER)), reading.now
        )
        check_remote = f"check that the remote primary runs, and that it admits {leader.name} for replication"
        fix = failures.KEEPS_TRYING.format(member=leader.name) if cause else check_remote
        yield Finding(
            problem,
            f"its leader {leader.name} does not stream",
            waits.way_out(reading, leader.name) or fix,
            leader.name,
            cause=cause,
            follows=(("pair-waits", ANY_MEMBER), ("pair-link", ANY_MEMBER), ("primary-cluster", ANY_MEMBER)),
        )


# --- the lines of `pgctl status` --------------------------------------------------------------------------------------


def _status_lines(reading: Reading) -> Iterator[tuple[str, str]]:
    """Yields the label and the text of each line that a pair adds to `pgctl status`."""
    cluster = reading.known_cluster
    pair = cluster.settings.pair if cluster else None
    if cluster is None or pair is None:
        return
    link = _find_link(reading, pair)
    if readiness.partner_was_promoted(cluster, link):
        yield _STANDBY_CLUSTER_LABEL, f"none; {pair.partner} was promoted"
        yield (
            _AT_RISK_LABEL,
            f"all commits that {pair.partner} lacks are set aside on contact, unless its promotion is withdrawn",
        )
        return
    partner_label = _STANDBY_CLUSTER_LABEL if pair.is_primary else _FOLLOWS_LABEL
    yield partner_label, _partner_line(pair, link)
    if link is not None and (link.own.accepts_writes or not pair.is_primary):
        yield _AT_RISK_LABEL, _describe_commits_at_risk(reading.scope, pair, link)
    if link is not None and _knows_it_is_primary(link) and readiness.restart_would_wait(pair, link):
        yield "Restart", readiness.describe_waiting_restart(reading.scope, pair)
    if left_behind := _describe_set_aside_commits(cluster, pair):
        yield "Left behind", left_behind


def _partner_line(pair: Pair, link: Link | None) -> str:
    if link is None:
        return f"{pair.partner}; the leader has not said how that is"
    if link.partner is None or readiness.is_broken(link):
        declared = ", and is declared lost" if pair.partner_lost else ""
        return f"{pair.partner}, which has not answered for {show_duration(link.silent_for)}{declared}"
    state = f"{pair.partner}, {link.partner.running} of {len(link.partner.members)} members"
    if (lag := readiness.measured_lag(link)) is not None:
        state += f", {show_duration(lag.seconds)} behind" if pair.is_primary else f", {show_duration(lag.seconds)} ahead"
    obstacle = readiness.switch_obstacle(pair, link)
    switch_readiness = "ready for a switchover" if obstacle is None else f"no switchover now: {obstacle}"
    return f"{state}; {switch_readiness}"


def _describe_commits_at_risk(scope: str, pair: Pair, link: Link) -> str:
    """Returns which commits would be lost if the primary cluster's site were lost now."""
    site = f"the site of {scope if pair.is_primary else pair.partner}"
    lag = readiness.measured_lag(link)
    # The primary cluster measures the lag. A standby cluster without a current figure can only name its last commit.
    if not pair.is_primary and (readiness.is_broken(link) or lag is None or not link.own.streams):
        return f"losing {site} would lose what it has committed since {_describe_last_commit(link.own)}"
    if lag is None:
        return f"unknown, because {pair.partner} has reported no position"
    if readiness.is_broken(link):
        return f"losing {site} could lose the commits of the last {show_duration(max(lag.missing_seconds, link.silent_for))}"
    if not lag.missing_size:
        return f"losing {site} would lose only the commits that are on their way"
    amount = f"{show_duration(lag.missing_seconds)} of commits ({show_bytes(lag.missing_size)} of WAL)"
    return f"losing {site} would lose {amount}"


def _describe_last_commit(report: Report) -> str:
    committed_at = readiness.last_commit_time(report)
    return "the last WAL arrived" if committed_at is None else show_moment(committed_at)


def _describe_set_aside_commits(cluster: Cluster, pair: Pair) -> str | None:
    """Returns which commits were set aside because the partner lacks them after its emergency promotion, or None.

    Each diverged member records its loss when it is reinitialized. The member with the greatest loss is named.
    """
    if pair.is_primary or not pair.term.forced:
        return None
    promoted_at = datetime.fromtimestamp(pair.term.since, UTC)
    losses = []
    for event in cluster.event_history.events:
        if event.what != EventKind.REINITIALIZE or event.lost is None:
            continue
        reinitialized_at, _ = json_values.timestamp(event.at)
        if reinitialized_at is not None and reinitialized_at > promoted_at:
            losses.append((event.lost.commits or 0, event.lost.size, str(event.lost), event.member))
    if not losses:
        return None
    _commits, _size, amount, member = max(losses)
    role_change = "got its role back" if pair.term.is_withdrawal else "took over"
    took_over = f"which {role_change} at {show_moment(promoted_at)}"
    return f"{amount} never reached {pair.partner}, {took_over}: {member} keeps them beside its data, in *.diverged-DATE"


def _gauges(reading: Reading) -> Iterator[tuple[str, str, float]]:
    """Yields the name, help text and value of each metric that is known. Only the leader knows those of the partner."""
    pair = reading.known_cluster.settings.pair if reading.known_cluster else None
    if pair is None:
        return
    yield "pgctl_pair_primary", "1 if this is the primary cluster of its pair", pair.is_primary
    if (link := _find_link(reading, pair)) is None:
        return
    yield "pgctl_pair_silent_seconds", "Seconds since the other cluster last answered", link.silent_for
    yield "pgctl_pair_switch_ready", "1 if a planned switch would be accepted", not readiness.switch_obstacle(pair, link)
    lag = readiness.measured_lag(link)
    if lag is not None and (pair.is_primary or not readiness.is_broken(link)):
        if not readiness.is_broken(link):  # an outdated position gives no lag, only an upper bound of what is at risk
            yield "pgctl_pair_lag_seconds", "Seconds by which the standby cluster's replay is behind", lag.seconds
        yield "pgctl_pair_at_risk_seconds", "Seconds of WAL that the standby cluster has not received", lag.missing_seconds
        yield "pgctl_pair_at_risk_bytes", "The same in bytes", lag.missing_size


_LOST_WITH_SITE = "What is committed meanwhile is lost with the primary's site."
_ERROR = Severity.ERROR
_WARNING = Severity.WARNING
_DCS_ALARM_CHECK = "store-alarm"
_STANDBY_CHECK = "standby"
"""The ids of the two general checks after which the verdict lists those of a pair."""

CHECKS = (
    Check("pair-promoted", _ERROR, "Both clusters may accept writes, and the commits of one will be set aside.",
          _two_primaries, Impact.PROBLEM, after=_DCS_ALARM_CHECK, is_outage=True),
    Check("pair-waits", _ERROR, "No writes are accepted here meanwhile.", _needing_link(_waiting_for_partner),
          Impact.PROBLEM, after=_DCS_ALARM_CHECK, is_outage=True),
    Check("primary-cluster", _ERROR, "Clients may be unable to write to either cluster.", _needing_link(_no_primary_cluster),
          Impact.PROBLEM, after=_STANDBY_CHECK, is_outage=True),
    Check("pair-link", _ERROR, _LOST_WITH_SITE, _needing_link(_broken_link), Impact.RISK, after=_STANDBY_CHECK),
    Check("remote-primary", _ERROR, _LOST_WITH_SITE, needing_dcs(_leader_not_streaming),
          Impact.PROBLEM, after=_STANDBY_CHECK),
    Check("standby-cluster", _ERROR, _LOST_WITH_SITE, _needing_link(_lagging_standby_cluster),
          Impact.RISK, after=_STANDBY_CHECK),
    Check("pair-terms", _ERROR, "Settings do not reach the standby cluster, and a switchover to it is refused.",
          _needing_link(_conflicting_terms), Impact.RISK, after=_STANDBY_CHECK),
    Check("pair-names", _ERROR, "A commit may count as synchronous, and be lost in a failover.",
          _needing_link(_common_names), Impact.RISK, after=_STANDBY_CHECK),
    Check("pair-proxies", _WARNING, "Applications that connect through the proxies cannot follow a switch.",
          _needing_link(_different_proxies), after=_STANDBY_CHECK),
)  # fmt: skip

EXTENSION = Extension(CHECKS, _status_lines, (_STANDBY_CLUSTER_LABEL, _FOLLOWS_LABEL, _AT_RISK_LABEL), _gauges)
