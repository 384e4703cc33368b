"""This module builds a member's `Report` for the partner, and adds received reports to its `Contact`. It does no I/O.

A received report may *vouch* for this cluster: it is evidence that this is still the primary cluster. A member needs such
evidence before it opens its server for writes after an outage (see `ha.failover.superseded`).

A *term* is a numbered period in which one of the two clusters may accept writes, and it *names* that cluster. A member that
has recent evidence is *cleared*. A cluster is *superseded* once the latest term names its partner.
"""

from pgctl.ha.failover import succession, superseded
from pgctl.ha.failover.superseded import GivenUpSwitch
from pgctl.ha.lease import failsafe
from pgctl.ha.outage.unwritable_dcs import Writes
from pgctl.ha.replication import divergence, replay_progress
from pgctl.ha.slots.wanted_slots import LOGICAL
from pgctl.ha.types.view import View
from pgctl.model.failover import hazards
from pgctl.model.features.backups import BackupState
from pgctl.model.members.member import Member, Role, State
from pgctl.model.reports.partner import LINK_BROKEN_AFTER, Contact, Report
from pgctl.model.server.server_state import Phase
from pgctl.model.settings import pair_setting
from pgctl.model.settings.pair_setting import Address, Pair, Step
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.wal.lsns import Lsn
from pgctl.pair.rules import last_wal
from pgctl.primitives.units import Instant

_LEADER_REPORT_PREFERRED_FOR = 2.0
"""Seconds for which the report of the partner's leader is not replaced by that of another member."""


def own_report(view: View, pair: Pair, scope: str) -> Report:
    """Returns what this member says of its cluster, without the lag and the findings."""
    cluster = view.last_read or Cluster(scope)
    server = view.server
    cleared_at = superseded.cleared_at(view)
    is_cleared = superseded.is_cleared(view) and not superseded.is_superseded(view)
    given_up = view.recall(GivenUpSwitch)
    wal_retained_from = next((slot.restart_lsn for slot in server.slots if slot.name == pair_setting.SLOT), None)
    return Report(
        pair_id=pair.id,
        cluster=scope,
        member=view.me,
        term=pair.term,
        reads_dcs=view.cluster is not None and view.cluster.config is not None,
        leader=cluster.leader_name or "",
        members=member_addresses(cluster),
        running=sum(member.state == State.RUNNING for member in cluster.members),
        proxy=view.settings.proxy or Proxy(),
        accepts_writes=server.phase is Phase.PRIMARY,
        streams=server.replication_state == "streaming",
        is_fenced=_is_fenced(view),
        paused_leader=membership.last_leader(cluster) if view.settings.pause else "",
        cleared_ago=view.since(cleared_at) if is_cleared else None,
        obstacle=_switch_obstacle(view, pair) or "",
        dcs_refuses_writes=_dcs_refuses_writes(view),
        requests=pair.requests,
        withdrawn=pair.failure or (given_up.why if given_up.may_reopen else ""),
        version=server.version,
        timeline=server.timeline or 0,
        received=server.lsn or Lsn(0),
        replayed=server.replay_lsn or server.lsn or Lsn(0),
        last_commit=server.replay_timestamp or "",
        kept_from=wal_retained_from or Lsn(0),
        repositories=tuple(state.configuration for state in cluster.backup),
        highest_timeline=max(state.highest_timeline for state in cluster.backup),
        settings=cluster.config if view.leads and pair.is_primary else None,
        from_repository=last_wal.describe(view),
        hazard=hazards.of_standby_cluster(cluster) or "",
        logical_slots=tuple(sorted(slot.name for slot in server.slots if slot.type == LOGICAL and not slot.temporary)),
    )


def member_addresses(cluster: Cluster) -> dict[str, Address]:
    """Returns the addresses of all members by name, including the unreachable ones."""
    return {member.name: Address(member.api_url or "", member.conn_url or "") for member in membership.with_silent(cluster)}


def _is_fenced(view: View) -> bool:
    """Returns whether this member knows that the partner has taken over, and that its own cluster accepts no writes.

    Its own server must be down or a standby, and no running job may make it writable. The leader's key must not show a
    primary either. Without the DCS that key is unknown, so the result is then true only on the last known leader.

    A missing leader lock proves that the last leader has stopped only if that one's fence has acted. It is disarmed in
    maintenance mode, promises extend its deadline in failsafe mode, and a lock can vanish before the deadline.
    """
    server = view.server
    # A server that is still starting counts as a standby if it has standby.signal, and its data was not last a primary's.
    is_standby = server.phase is Phase.STANDBY or (server.standby_signal and not divergence.was_primary(server.control))
    may_become_writable = view.running is not None and view.running.job.makes_writable
    if not superseded.is_superseded(view) or may_become_writable or (server.running and not is_standby):
        return False
    if view.cluster is None:
        return view.last_read is not None and view.last_read.leader_name == view.me
    if view.another_leads:
        leader = view.cluster.leader_member
        return leader is not None and leader.role not in (Role.PRIMARY, Role.PROMOTED)
    if membership.last_leader(view.cluster) == view.me:
        return True
    return not (view.settings.pause or failsafe.promise_left(view) or succession.lease_left(view))


def _dcs_refuses_writes(view: View) -> bool:
    has_failed_trial = view.leads and superseded.partner_contact(view).has_failed_trial
    return has_failed_trial or view.recall(Writes).problem is not None


def describe_refused_writes(scope: str) -> str:
    """A trial write also fails if its time runs out, which does not show that the DCS refuses it."""
    return f"the DCS of {scope} accepts no writes, or is too slow"


def _switch_obstacle(view: View, pair: Pair) -> str | None:
    """Returns why this cluster could not take part in a planned switch now. Only its leader can say that it could."""
    cluster = view.cluster
    if view.last_read is not None and _dcs_refuses_writes(view):
        return describe_refused_writes(view.last_read.scope)
    if cluster is None:
        return f"{view.me} cannot read its DCS"
    if not view.leads:
        return f"the leader of {cluster.scope} does not answer" if cluster.leader else f"{cluster.scope} has no leader"
    if view.settings.pause:
        return f"{cluster.scope} is in maintenance mode"
    if pair.step is not Step.SETTLED:
        return "a change of roles is under way"
    if view.running is not None or cluster.upgrade.open:
        return f"{view.me} is busy with another operation"
    if pair.is_primary:
        return None if view.server.phase is Phase.PRIMARY else f"{view.me} does not accept writes"
    return _standby_leader_obstacle(view, cluster, pair)


def _standby_leader_obstacle(view: View, cluster: Cluster, pair: Pair) -> str | None:
    """Returns why this member, the standby cluster's leader, could not be promoted in a planned switch now."""
    if view.server.replication_state != "streaming":
        return f"{view.me} receives no WAL from {pair.partner}"
    if view.server.apply_delay or view.server.replay_paused:
        return f"the replay on {view.me} is delayed or paused"
    if replay_progress.hangs(view):
        return f"the replay on {view.me} hangs"
    if view.host.watchdog_error:
        return f"{view.me} has no working watchdog, which it requires"
    error = cluster.backup.first.member_errors.get(view.me)
    return f"backups would fail on {view.me}: {error}" if error else None


def with_partner_report(contact: Contact, pair: Pair, report: Report, now: Instant) -> Contact:
    """Returns the contact after a report from a member of the partner.

    The report vouches for this cluster if its term is fresh from the partner's DCS and the highest heard so far, and the
    higher of both clusters' terms names this cluster.
    """
    if contact.highest is None or report.term.rank > contact.highest.rank:
        contact = contact._replace(highest=report.term, highest_at=now)
    has_partners_latest_term = report.reads_dcs and report.term == contact.highest
    if has_partners_latest_term and pair.is_named_by(max(report.term, pair.term)):
        contact = contact._replace(vouched_at=now)
    contact = contact._replace(answers={**contact.answers, report.member: (now, report)})
    if _keeps_leader_report(contact, report, now):
        return contact
    return contact._replace(report=report, heard_at=now, asked_since=None, failure="")


def _keeps_leader_report(contact: Contact, new_report: Report, now: Instant) -> bool:
    """Returns whether the contact has a recent report of the partner's leader, which the new report must not replace.

    Only the leader's report has the WAL positions that count, so it is preferred to that of another member.
    """
    last_report = contact.report
    if last_report is None or not last_report.leads:
        return False
    is_recent = now - (contact.heard_at or 0) < _LEADER_REPORT_PREFERRED_FOR
    return is_recent and not new_report.leads and new_report.member != last_report.member


def with_member_report(contact: Contact, pair: Pair, report: Report, now: Instant) -> Contact:
    """Returns the contact after a report from another member of this cluster.

    That member's evidence that this is the primary cluster vouches here too, as of the time at which it had the evidence.
    """
    if report.cleared_ago is None or report.term != pair.term:
        return contact
    return contact._replace(vouched_at=Instant(max(contact.vouched_at or 0, now - report.cleared_ago)))


def with_leaders_contact(contact: Contact, leader: Member, now: Instant, wall: float) -> Contact:
    """Returns the contact of a member that leaves the exchange to this leader, and so hears nothing itself.

    What the member once heard is dropped when the leader has later news. It would seem current after a failover.
    """
    silent_for = max(0.0, wall - leader.partner_silent_since) if leader.partner_silent_since else 0.0
    contact = contact._replace(leader_heard_at=Instant(now - silent_for))
    is_outdated = contact.heard_at is None or contact.heard_at < now - silent_for - LINK_BROKEN_AFTER
    return contact._replace(report=None, asked_since=None, failure="") if is_outdated else contact


def with_repositories(backup: BackupState, primary: Report) -> BackupState:
    """Returns the standby cluster's backup state, updated from the primary cluster's report.

    Each repository gets the hash of its keys. The first also gets the highest known timeline, which a promotion must skip.
    """
    if not primary.repositories:
        return backup
    states_and_hashes = zip(backup, primary.repositories, strict=False)
    updated = BackupState(*(state._replace(configuration=keys_hash) for state, keys_hash in states_and_hashes))
    highest_timeline = max(backup.first.highest_timeline, primary.highest_timeline)
    return updated._replace(first=updated.first._replace(highest_timeline=highest_timeline))
