"""The table of the checks of a cluster, most urgent first. `pgctl doctor` adds the checks of the host that it runs on.

A check is a function from a `Reading` to findings. Its row adds the severity, the risk, and an id that programs rely on.
Several rows may share an id. A `Reading` is all that was read of the cluster: the DCS, and the answers of the agents.

A finding has two ratings. Its *severity* is shown to the user, as an error or a warning. Its *impact* decides whether the
cluster still counts as healthy. An operator can *accept* a finding, to say that it is intended.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from dataclasses import dataclass
from enum import StrEnum
from functools import partial
from typing import NamedTuple

from pgctl.config.layout import Layout
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.error_messages import Subject
from pgctl.model.server.observations import Trial
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import show_list
from pgctl.rest import certificates
from pgctl.verdict import (
    accepted,
    cluster,
    commits,
    dcs_outage,
    drained,
    failures,
    member_problems,
    members,
    namesakes,
    observed,
    parameters,
    promises,
    promotion,
    proxies,
    quorum,
    scheduled,
    server_bugs,
    serving,
    strays,
    trials,
)
from pgctl.verdict.finding import ANY_MEMBER, Finding, Severity
from pgctl.verdict.reading import Reading


class Impact(StrEnum):
    """What a finding means for the verdict."""

    PROBLEM = "problem"  # the cluster is degraded, and `list --check` fails
    RISK = "risk"  # the cluster is degraded, perhaps on purpose, or only as seen from here
    ADVICE = "advice"  # the cluster is healthy all the same


class Check(NamedTuple):
    """A row of the table. `risk` says what happens if a finding is ignored, and `find` yields the findings."""

    id: str
    severity: Severity
    risk: str
    find: Callable[[Reading], Iterable[Finding]]
    impact: Impact = Impact.ADVICE
    after: str | None = None
    """For a check of another table: the id of the check in `CHECKS` that it follows. By default it comes last."""
    is_outage: bool = False
    """Its finding says why clients cannot write. That makes even a standby cluster with a running leader `down`."""
    needs: str | None = None
    """The name of a field of `MemberReport`. The check cannot be made for a member whose report lacks that field."""


class Extension(NamedTuple):
    """What a feature adds to the verdict. `lines` gives (label, text) for `pgctl status`."""

    checks: tuple[Check, ...] = ()
    lines: Callable[[Reading], Iterable[tuple[str, str]]] = lambda reading: ()
    alerted: tuple[str, ...] = ()
    """The labels of the lines that an alert includes."""
    gauges: Callable[[Reading], Iterable[tuple[str, str, float]]] = lambda reading: ()
    """Gives (name, meaning, value) for `/metrics`."""


@dataclass(frozen=True)
class _CheckNeedingDcs:
    """A check that finds nothing without the DCS. It is a class so that `describe_skipped` can recognize it."""

    find: Callable[[Cluster, Reading], Iterable[Finding]]

    def __call__(self, reading: Reading) -> Iterable[Finding]:
        return self.find(reading.picture.cluster, reading) if reading.cluster else ()


def needing_dcs(find: Callable[[Cluster, Reading], Iterable[Finding]]) -> Callable[[Reading], Iterable[Finding]]:
    """Wraps a check so that it runs only if the DCS has answered."""
    return _CheckNeedingDcs(find)


def _unreachable_dcs(reading: Reading) -> Iterator[Finding]:
    """Reports a DCS that denies access or does not answer."""
    error = reading.store_error
    if not error:
        return
    if reading.is_denied:
        yield Finding(f"{error.message} of this login", error.detail, error.hint, risk=_WRONG_LOGIN)
        return
    is_own_etcd = _is_etcd_run_by_setup(reading)
    if is_own_etcd and certificates.NOT_YET_VALID in (error.detail or ""):
        remedy = f"set the clock of this host if it is behind. {certificates.SET_UP_AGAIN_HINT}"
    elif reading.beyond_partition or (is_own_etcd and not reading.were_all_asked):
        # A new DCS beside one that still serves the other hosts would give two primaries.
        remedy = _LOOK_FROM_ELSEWHERE + (_IF_HOSTS_ARE_LOST if is_own_etcd else "")
    elif not is_own_etcd:
        remedy = error.hint or "check the servers of the DCS"
    elif readers := reading.members_that_read_dcs:
        remedy = f"check the network between this host and etcd, which {show_list(readers)} could read just now"
    else:
        remedy = _START_ETCD + _IF_HOSTS_ARE_LOST
    yield Finding(error.message, error.detail or "no answer in time", remedy)


def _is_etcd_run_by_setup(reading: Reading) -> bool:
    """Returns whether the DCS is the etcd that `pgctl setup` runs. A configuration with setup's own CA also shows that."""
    host_certificates = reading.host.certificates if reading.host else ()
    return reading.own_etcd or any(
        certificate.config_key == "etcd3.cacert" and certificate.path == Layout().ca_certificate
        for certificate in host_certificates
    )


_WRONG_LOGIN = "The cluster cannot be checked from here. An agent with the same login cannot be the leader."
_LOOK_FROM_ELSEWHERE = (
    "check the network of this host, and run `pgctl status` on another one. "
    "Start the hosts that are down, because the DCS needs a majority of its servers"
)
_START_ETCD = "run `systemctl restart pgctl-etcd` on the hosts, because more than half of etcd's members must run"
_IF_HOSTS_ARE_LOST = ". If too many are permanently lost, see docs/reference/setup.md#permanent-loss-of-quorum"
_NO_QUORUM = "Without a quorum the DCS stops, and no member can be promoted."
_NO_SERVER = "Applications that connect this way get no server, now or after a failover."
_NOT_SENT_AGAIN = "The publisher does not send them again, and nothing reports the gap."
_NOT_DONE = "Its work may not have been done, and it may fail again when it is needed."
_ERROR = Severity.ERROR
_WARNING = Severity.WARNING
_PROBLEM = Impact.PROBLEM
_RISK = Impact.RISK

CHECKS = (
    Check("store", _ERROR, "No standby can be promoted, and without failsafe_mode the primary refuses writes.",
          _unreachable_dcs, _PROBLEM),
    Check("failsafe", _WARNING, "The primary stops accepting writes when one member does not answer it.",
          dcs_outage.failsafe_mode, _RISK),
    Check("store-alarm", _ERROR, "No standby can be promoted, and no setting can be changed.",
          needing_dcs(cluster.alarms), _PROBLEM),
    Check("split-brain", _ERROR, "What clients write to one of them will be lost.",
          members.split_brain, _PROBLEM, needs="state"),
    Check("leader", _ERROR, "Writes fail now, or may fail soon.", needing_dcs(member_problems.leader_problems), _PROBLEM),
    Check("leader", _ERROR, "It cannot replace a synchronous standby, and without failsafe_mode it stops the primary.",
          members.leader_partitioned, _RISK),
    Check("leader", _ERROR, "Writes fail meanwhile, unless a member that does not answer has taken over.",
          dcs_outage.missing_primary, _PROBLEM),
    Check("commits", _ERROR, "Clients that write hang.", commits.waiting_commits, _RISK),
    Check("commits", _ERROR, "Clients that write hang.", commits.strict_mode_without_standby, _RISK),
    Check("commits", _ERROR, "Clients that write hang.", dcs_outage.waiting_commits, _PROBLEM),
    Check("probe", _ERROR, "New clients cannot connect, or cannot commit.", serving.probes, _RISK, needs="pgctl_version"),
    Check("proxy", _ERROR, _NO_SERVER, proxies.unreached_members, _RISK),
    Check("proxy", _ERROR, _NO_SERVER, proxies.dead_entry_addresses, _RISK),
    Check("virtual-address", _ERROR, "Clients' connections break whenever the network picks another of these hosts.",
          observed.virtual_address, _RISK),
    Check("crash", _ERROR, "Each crash ends all sessions.", observed.crashes, _RISK, needs="errors"),
    Check("checksum", _ERROR, "Queries, backups and clones that read these pages fail.",
          observed.checksum_failures, _RISK, needs="checksum_failures"),
    Check("wraparound", _WARNING, "At the limit all writes fail, and no failover helps.",
          serving.wraparound, _RISK, needs="pgctl_version"),
    Check("standby-name", _ERROR, "Its confirmations prove nothing. In strict mode, commits wait for another standby.",
          needing_dcs(partial(namesakes.receivers, synchronous=True)), _RISK),
    Check("standby-name", _WARNING, "Whenever commits are to wait for this member, the other receiver could confirm them.",
          needing_dcs(partial(namesakes.receivers, synchronous=False))),
    Check("successor", _ERROR, "If the leader fails now, writes fail until an operator helps.",
          needing_dcs(promises.no_candidate), _RISK),
    Check("standby", _ERROR, "This standby cannot be promoted.", needing_dcs(member_problems.standby_problems), _PROBLEM),
    Check("agent", _ERROR, "It accepts no requests, and cannot be asked during a failover.",
          members.unreachable_agents, _PROBLEM),
    Check("agent", _ERROR, "It accepts no requests from here.", partial(members.unreachable_agents, from_here=True), _RISK),
    Check("missing-member", _WARNING, "It cannot be promoted, so the cluster survives fewer failures than intended.",
          needing_dcs(strays.missing_members), _RISK),
    Check("agent-link", _WARNING, "A switchover to it may be refused, and a failover may overlook its WAL.",
          observed.unreached_agents, _RISK, needs="unreached_agents"),
    Check("next-start", _ERROR, "It keeps its former configuration, and stays down after a crash or a reboot.",
          partial(failures.failed_work, Subject.FILES), _PROBLEM, needs="errors"),
    Check("subscription-worker", _ERROR, "Its tables fall behind, and the publisher keeps WAL for it.",
          partial(failures.failed_work, Subject.SUBSCRIPTION), _RISK, needs="errors"),
    Check("script", _WARNING, _NOT_DONE, partial(failures.failed_work, Subject.SCRIPT, recent=True), _RISK, needs="errors"),
    Check("script", _WARNING, _NOT_DONE, partial(failures.failed_work, Subject.SCRIPT, recent=False), needs="errors"),
    Check("task", _WARNING, "Its work is not done meanwhile.",
          partial(failures.failed_work, Subject.TASK), _RISK, needs="errors"),
    Check("task", _WARNING, "The cluster works without it.",
          partial(failures.failed_work, Subject.OPTIONAL_TASK), needs="errors"),
    Check("replay", _WARNING, "A failover to it takes as long as the replay, and queries see old rows.",
          members.replay_lag, _PROBLEM, needs="wal"),
    Check("vote", _WARNING, _NO_QUORUM, quorum.lost_etcd_members, _PROBLEM),
    Check("vote", _WARNING, _NO_QUORUM, quorum.lost_servers, _RISK),
    Check("vote", _WARNING, _NO_QUORUM, quorum.doubtful_servers, _RISK),
    Check("vote", _WARNING, _NO_QUORUM, quorum.few_etcd_members, _RISK),
    Check("vote", _WARNING, "A full etcd refuses writes, and then no standby can be promoted.", quorum.full_etcd, _RISK),
    Check("quorum", _WARNING, "If that host fails, writes fail until an operator helps.",
          needing_dcs(promises.no_quorum), _RISK),
    Check("quorum", _WARNING, _NO_QUORUM, needing_dcs(partial(quorum.too_few_servers, 2)), _RISK),
    Check("quorum", _WARNING, _NO_QUORUM, needing_dcs(partial(quorum.too_few_servers, 1))),
    Check("store-mismatch", _WARNING, "The DCS may survive fewer failures than intended, or hold different data.",
          quorum.contradictions, _RISK),
    Check("store-mismatch", _WARNING, "Requests to it take longer, or fail.", quorum.servers_out_of_reach),
    Check("disk", _WARNING, "A server whose disk is full stops.", members.low_disk_space, _RISK, needs="disk"),
    Check("disk-filling", _WARNING, "A server whose disk is full stops.", serving.filling_disks, _RISK, needs="disk"),
    Check("disk", _WARNING, "Once it is full, the server cannot write there.",
          observed.full_volumes, _RISK, needs="volumes"),
    Check("limit", _WARNING, "A standby may be unable to stream, and a clone may fail.",
          observed.exhausted_limits, _RISK, needs="limits"),
    Check("slot", _WARNING, "The leader keeps this WAL until its disk is full.",
          needing_dcs(cluster.slots_retaining_wal), _RISK),
    Check("undeclared-slot", _WARNING, "Once the slot is gone, its client fails or misses changes.",
          needing_dcs(strays.undeclared_slots), _RISK, needs="undeclared_slots"),
    Check("unknown-receiver", _WARNING, "It gets the cluster's data, and no WAL is kept for it while it is disconnected.",
          needing_dcs(strays.unknown_receivers), needs="pgctl_version"),
    Check("archive", _WARNING, "Backups have a gap, and WAL piles up until the disk is full.",
          members.archive_failures, _RISK, needs="archive_failure"),
    Check("maintenance", _WARNING, "No standby takes over if the leader fails.",
          needing_dcs(cluster.maintenance_mode), _RISK),
    Check("drain", _WARNING, "It serves no reads, and does not take over.",
          needing_dcs(drained.overdue_or_ignored_drains), _RISK),
    Check("unfit", _WARNING, "It does not take over if the leader fails.", needing_dcs(cluster.ineligible_standbys), _RISK),
    Check("database", _WARNING, "Applications cannot use it there.",
          trials.unusable_databases, _RISK, needs="failed_trials"),
    Check("library", _WARNING, "Every statement that needs it fails there.",
          trials.missing_libraries, _RISK, needs="failed_trials"),
    Check("replication-login", _ERROR, "After a change of primary or a restart, a standby would not stream.",
          partial(trials.failed_logins, trial=Trial.REPLICATION), _RISK, needs="failed_trials"),
    Check("rewind-login", _WARNING, "After a failover the former primary could not become a standby.",
          partial(trials.failed_logins, trial=Trial.REWIND), _RISK, needs="failed_trials"),
    Check("data-file", _WARNING, "After a failover the former primary may not come back, and no standby can be added.",
          observed.obstructing_files, _RISK, needs="obstacles"),
    Check("hand-edit", _WARNING, "The change is lost at the next reload, restart or failover.",
          observed.manual_edits, _RISK, needs="edits"),
    Check("collation", _WARNING, "It gets no readers. Once it is promoted, indexes on text miss rows and admit duplicates.",
          promotion.collations, _RISK, needs="failed_trials"),
    Check("parameters", _WARNING, "After a failover the same query gives another result.",
          parameters.changing_results, _RISK),
    Check("subscription", _WARNING, _NOT_SENT_AGAIN,
          partial(promotion.subscriptions, synchronous=True), _RISK, needs="pgctl_version"),
    Check("subscription", _WARNING, _NOT_SENT_AGAIN,
          partial(promotion.subscriptions, synchronous=False), needs="pgctl_version"),
    Check("recent-crash", _WARNING, "Its cause may remain, and may have damaged the data.",
          needing_dcs(observed.recent_crashes)),
    Check("local-commits", _WARNING, "A failover can lose these commits.", needing_dcs(promises.local_commits)),
    Check("untried", _WARNING, "A missing locale or library would not be noticed.", trials.untried_databases),
    Check("unlogged", _WARNING, "Their rows are lost, because no standby has them.",
          promotion.unlogged_tables, needs="failed_trials"),
    Check("scheduled-switchover", _WARNING, "It is refused when it is due, and the primary stays where it is.",
          needing_dcs(scheduled.obstacles)),
    Check("job", _WARNING, _NOT_DONE, partial(failures.failed_work, Subject.JOB, recent=True), needs="errors"),
    Check("job", _WARNING, "The next method was used.",
          partial(failures.failed_work, Subject.METHOD, recent=True), needs="errors"),
    Check("notify", _WARNING, "Nobody learns of a failover or an outage.", members.undelivered_alerts),
    Check("open-api", _WARNING, "Anyone who reaches the API can restart servers and delete data.",
          needing_dcs(cluster.open_apis)),
    Check("rewind", _WARNING, "After a failover the former leader is reinitialized, which may take hours.",
          members.unusable_rewind, needs="can_rewind"),
    Check("clock", _WARNING, "Scheduled requests run at the wrong time, and logs cannot be compared.",
          members.clock_skew, needs="state"),
    Check("restart", _WARNING, "The next restart changes how the server behaves.", needing_dcs(cluster.pending_restarts)),
    Check("reload", _WARNING, "The change has no effect now, and takes effect unannounced when the agent restarts.",
          observed.unread_files, needs="pgctl_version"),
    Check("memory", _ERROR, "Its server does not start again, or is killed for lack of memory.",
          parameters.exceeding_memory, needs="pgctl_version"),
    Check("parameters", _WARNING, "After a failover the server behaves differently.", parameters.differing_between_members),
    Check("alter-system", _WARNING, "The server runs with another value than somebody expects.",
          partial(failures.failed_work, Subject.PARAMETER), needs="errors"),
    Check("server-version", _WARNING, "After a failover the server has different bugs and fixes.",
          members.server_versions, needs="server_version"),
    Check("server-bugs", _WARNING, "They are rare, and can spoil a failover.", needing_dcs(server_bugs.known_bugs),
          needs="server_version"),
    Check("unsupported-agent", _ERROR, "A failover may lose commits, and commands may misread its answers.",
          members.unsupported_agents, _RISK),
    Check("agent-version", _WARNING, "Members may decide by different rules.", members.agent_versions, needs="state"),
    Check("settings", _WARNING, "It has no effect, or not the one that was meant.", needing_dcs(cluster.settings_errors)),
)  # fmt: skip


def with_added_checks(added: Iterable[Check]) -> list[Check]:
    """Returns `CHECKS` and the added checks. Each of these follows the row that its `after` or its id names, or is last."""
    position_by_id = {check.id: position for position, check in enumerate(CHECKS)}
    return sorted((*CHECKS, *added), key=lambda check: position_by_id.get(check.after or check.id, len(CHECKS)))


def evaluate(checks: Iterable[Check], reading: Reading) -> list[tuple[Impact, Finding]]:
    """Runs the checks, and leaves out what only follows from another finding or from a drain.

    Errors come first, and otherwise the order is that of the table. Accepted findings come last, as advice. They hide no
    other finding, because the operator may have intended the cause but not its consequence.
    """
    findings = list(_findings_not_due_to_drain(checks, reading))
    accepted_findings = [finding for _, finding in findings if accepted.is_accepted(reading, finding)]
    unaccepted = [(check, finding) for check, finding in findings if finding not in accepted_findings]
    causes = [(_impact(check, finding, unaccepted), finding) for check, finding in _without_consequences(unaccepted)]
    errors = [(impact, finding) for impact, finding in causes if finding.severity is Severity.ERROR]
    others = [(impact, finding) for impact, finding in causes if finding.severity is not Severity.ERROR]
    advice = [(Impact.ADVICE, finding._replace(severity=Severity.ACCEPTED)) for finding in accepted_findings]
    return errors + others + advice


def _impact(check: Check, cause: Finding, findings: list[tuple[Check, Finding]]) -> Impact:
    """Returns the check's impact, unless its finding stands for a problem that follows from it."""
    hidden = (other for other, each in findings if {(check.id, cause.member), (check.id, ANY_MEMBER)} & set(each.follows))
    return Impact.PROBLEM if any(other.impact is Impact.PROBLEM for other in hidden) else check.impact


def _findings_not_due_to_drain(checks: Iterable[Check], reading: Reading) -> Iterator[tuple[Check, Finding]]:
    """Runs the checks, and yields each finding with its check, unless it is expected of a drained member."""
    for check in checks:
        for bare_finding in check.find(reading):
            finding = bare_finding.with_check(check.id, check.severity, check.risk)
            if not drained.is_expected(reading, check.id, finding):
                yield check, finding


def _without_consequences(findings: list[tuple[Check, Finding]]) -> list[tuple[Check, Finding]]:
    """Drops each finding that `follows` from another one, or whose message an earlier finding quotes already."""
    possible_causes: set[tuple[str, str]] = set()  # as in `Finding.follows`: a check's id and a member
    for check, finding in findings:
        possible_causes |= {(check.id, finding.member), (check.id, ANY_MEMBER)}
    causes: list[tuple[Check, Finding]] = []
    for check, finding in findings:
        is_consequence = any(cause in possible_causes for cause in finding.follows)
        is_repeated = any(_quotes(earlier, finding) for earlier_check, earlier in causes if earlier_check is not check)
        if not is_consequence and not is_repeated:
            causes.append((check, finding))
    return causes


def _quotes(earlier: Finding, finding: Finding) -> bool:
    """Returns whether `earlier` is about the same member or the whole cluster, and contains the message of `finding`."""
    if not finding.quoted or earlier.member not in ("", finding.member):
        return False
    return finding.quoted in earlier.cause or finding.quoted in earlier.problem


def run(checks: Iterable[Check], reading: Reading) -> tuple[Finding, ...]:
    """Runs the checks as `evaluate` does, and returns the findings without their impact."""
    return tuple(finding for _, finding in evaluate(checks, reading))


def describe_skipped(checks: Collection[Check], reading: Reading) -> list[str]:
    """Returns a sentence for each reason why checks could not be made, with their ids. Such a check has not passed."""
    sentences = list(quorum.describe_unchecked(reading))
    if reading.cluster is None:
        skipped = _list_ids(check for check in checks if isinstance(check.find, _CheckNeedingDcs))
        sentences.append(f"checks that need the DCS were skipped: {skipped}")
    if not reading.answers:
        sentences.append(f"no member could be asked for these checks: {_list_ids(check for check in checks if check.needs)}")
    members_by_reason_and_ids: dict[tuple[str, str], list[str]] = {}
    for answer in reading.answers:
        impossible_checks = (check for check in checks if check.needs and getattr(answer.report, check.needs) is None)
        if ids := _list_ids(impossible_checks):
            members_by_reason_and_ids.setdefault((_why_report_lacks_field(answer), ids), []).append(answer.name)
    for (why, ids), names in members_by_reason_and_ids.items():
        sentences.append(f"not checked on {', '.join(names)}, because {why}: {ids}")
    return sentences


def _list_ids(checks: Iterable[Check]) -> str:
    return ", ".join(sorted({check.id for check in checks}))


def _why_report_lacks_field(answer: PeerStatus) -> str:
    if not answer.answered:
        return "the agent gives no answer"
    if answer.patroni:
        return "Patroni does not report that"
    return "the agent has no such observation" if answer.reachable else "the server does not answer"
