"""These are the actions of a standby: it waits for the result of an election, or follows the leader.

`failover.candidates` decides whether this member may take over, and `lead` has the actions with which it does.
"""

from dataclasses import replace

from pgctl.ha.actions import lead, reconcile, waiting
from pgctl.ha.failover import awaited, candidates, catch_up, takeover
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.replication import upstreams
from pgctl.ha.replication.progress import Progress
from pgctl.ha.types.effects import EndReplayBlockers
from pgctl.ha.types.rule import Plan
from pgctl.ha.types.view import ReadView, View
from pgctl.model.failover import holdups
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import show_bytes


def name_substitutes(view: ReadView) -> Plan:
    """Names the members with newer data in `/sync`, once the server here has replayed all WAL that it has."""
    plan = follow_soon(view)
    # The replay counts as complete once the WAL position has stood still for a few seconds.
    has_replayed_all = view.since(view.recall(Progress).stalled_since) >= candidates.RIVAL_GRACE
    return reconcile.extend_plan(plan, lead.name_candidates(view, takeover.substitutes(view))) if has_replayed_all else plan


def wait_ineligible(view: ReadView) -> Plan:
    """Stays a standby, and reports why this member may not take over.

    The wait may be long, and a changed setting may end it, such as a removed recovery_min_apply_delay. But an agent that has
    started without a leader normally writes no configuration, because that would remove the server's upstream. Here it does
    write one, once there has been no leader for a TTL and the server no longer streams.
    """
    blocker = candidates.own_blocker(view)
    plan = reconcile.standby_routine(view)
    leaderless_for = view.since(view.recall(Vacancy).since)
    upstream_is_gone = leaderless_for > view.settings.ttl and view.server.replication_state != "streaming"
    has_written_no_conf = view.memory.conf is None
    needs_conf = upstream_is_gone and has_written_no_conf
    conf_write = reconcile.write_conf(view, upstreams.standby_conf(view)) if needs_conf else ()
    return reconcile.extend_plan(plan, *conf_write, reason=f"it {blocker.text}" if blocker else "", wake_in=waiting.SOON)


def wait_for_candidate(view: ReadView) -> Plan:
    """Stays a standby while another member takes over on request."""
    request = view.cluster.failover_request
    plan = follow_soon(view)
    if request is None or not request.candidate:
        return plan
    return replace(plan, wake_on_members=False, wake_on_keys_of=frozenset({request.candidate}))


def wait_for_rivals(view: ReadView) -> Plan:
    """Stays a standby, and reports which members go first, or which votes are missing."""
    rivals = ", ".join(candidates.rivals(view))
    standing = candidates.standing(view)
    reason = f"{rivals} should take over instead" if rivals else f"{len(standing.voters)} of {standing.votes_needed} votes"
    if standing.needs_wal_of and not rivals:
        reason = f"commits may be missing here, and {', '.join(standing.needs_wal_of)} has more WAL"
    missing_voters = ", ".join(standing.missing_voters)
    if missing_voters and not rivals:
        reason = f"the DCS has lost its keys, and {missing_voters} may have synchronous commits that are missing here"
        hint = f"start {missing_voters}, or accept the loss with: pgctl failover --candidate {view.me}"
        view = replace(view, memory=view.memory._replace(needs_operator=f"{reason}; {hint}"))
    return replace(reconcile.standby_routine(view), reason=reason, wake_in=waiting.SOON)


def wait_for_recovering(view: ReadView) -> Plan:
    """Stays a standby while a member that may have more WAL still recovers."""
    return replace(reconcile.standby_routine(view), reason=awaited.describe(view), wake_in=waiting.SOON)


def fetch_wal(view: ReadView) -> Plan:
    """Streams the missing WAL from a member that may not be promoted.

    PostgreSQL connects to that source only when it has replayed all WAL that it has, so no query may hold up the replay.
    """
    donor_and_upstream = catch_up.wal_source(view)
    vacancy = view.recall(Vacancy)
    assert donor_and_upstream is not None
    donor, upstream = donor_and_upstream
    fetching_since = view.began(vacancy.fetching_since)
    end_blockers = (EndReplayBlockers(),) if view.server.replay_blockers else ()
    effects = (
        *reconcile.set_fence(view, armed=False),
        *reconcile.write_conf(view, replace(upstreams.standby_conf(view), upstream=upstream)),
        *end_blockers,
        *reconcile.publish_member(view),
    )
    missing_bytes = lsns.lag(donor.position, view.server.lsn or Lsn(0))
    return Plan(
        effects,
        view.memory.put(vacancy._replace(fetching_since=fetching_since)),
        wake_in=waiting.WHILE_WRITES_WAIT if catch_up.time_left(view) > 0 else waiting.SOON,
        reason=f"{show_bytes(missing_bytes)} from {donor.name}" + ("" if upstream else ", once that member reaches the DCS"),
    )


def detach(view: View) -> Plan:
    """Stops streaming from the former primary, so that this standby's WAL position is final and counts as a vote."""
    return replace(waiting.wait_soon(view), effects=reconcile.remove_upstream(view))


def ask_again(view: ReadView) -> Plan:
    """Runs the next cycle at once, to ask the members that were not heard, or have not noticed that the leader is gone."""
    unheard = (peer.name for peer in view.peers or () if peer.is_cut_short)
    names = ", ".join((*candidates.unaware_members(view), *unheard))
    return replace(reconcile.standby_routine(view), reason=names, wake_in=0.05)


# --- following a leader -------------------------------------------------------------------------------------------------


def follow(view: ReadView) -> Plan:
    """Keeps the server a standby of the leader. Until it streams, cycles run more often."""
    leader = view.cluster.leader_name
    awaits_stream = view.server.replication_state != "streaming" and not view.server.delayed_by
    plan = replace(reconcile.standby_routine(view), reason=f"leader {leader}")
    if not awaits_stream:
        return plan
    # After a failover all standbys write their keys. If each woke every other, the cycles would grow with their square.
    sources = frozenset(filter(None, (leader, view.host.tags.replicatefrom)))
    return replace(plan, wake_in=1.0, wake_on_keys_of=sources)


def unblock_replay(view: ReadView) -> Plan:
    """Ends the queries that hold up the replay."""
    return reconcile.extend_plan(follow_soon(view), EndReplayBlockers(), reason=holdups.show(view.server.replay_blockers))


def follow_soon(view: ReadView) -> Plan:
    """Keeps the server a standby, and runs the next cycle in a moment."""
    return replace(reconcile.standby_routine(view), wake_in=waiting.SOON, wake_on_members=True)
