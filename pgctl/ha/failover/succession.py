"""This is the gate for the leader lock: it decides whether the *predecessor*, the last leader, can still commit. Pure.

`decide` passes the effects of every rule through `objection_to`. A successor needs one of four proofs:

1. The predecessor was seen *retired*: its server is stopped or in recovery, or its shutdown checkpoint has arrived here.
   A refused connection and an ended stream prove nothing, because a firewall gives both.
2. It cannot commit without this member or its voters (`failover_outcome`).
3. Its fence is due. That needs the end of its lease and of the promises to it (`failsafe`), and a fence that was armed.
4. An operator overrules: by a failover to this member, or by a promotion by hand. That shortens no lease.

A primary that is seen to run is evidence against 3 and 4, and is awaited without a limit. It may miss a question, so it
counts as running for a TTL after it was last seen. But once its host refuses connections, as after an immediate shutdown,
an operator may overrule. If the fence was disarmed by a pause and nothing is seen, that is mere doubt, and ends at the
deadline that all doubts share (`vacancy.doubt_left`).

`docs/reference/data-safety.md` names the premises for operators. The model, `tests/mutants/failsafe.pml`, assumes those that
it needs: it has neither votes nor an operator who overrules.

* A primary without a fence has stopped by that deadline, or its server answers this member. The wait is only a TTL
  after its last answer if the fence has died, or if this agent has started after the predecessor's key expired.
* This member knows that server's address: from its key, from `/status`, or because it streams from there.
* If an operator overrules, a server has stopped once its host refuses connections and no more WAL arrives.
* No person starts or promotes the predecessor's server after it was seen retired.
* A DCS that drops a lease early shows that (`early_loss`), or loses all keys with it (`vacancy`).
"""

import math
from dataclasses import replace
from typing import NamedTuple

from pgctl.ha.failover import candidates, failover_requests
from pgctl.ha.lease import failsafe
from pgctl.ha.lease.early_loss import LeaderLease
from pgctl.ha.remembered import vacancy
from pgctl.ha.remembered.vacancy import Vacancy
from pgctl.ha.replication import remote_primary, upstreams
from pgctl.ha.replication.progress import Progress
from pgctl.ha.types.derived import derived
from pgctl.ha.types.effects import Answer, HoldLease, ReadPredecessor, Request
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.failover import data_assessment, fast_failover
from pgctl.model.members.member import DOWN_STATES, Member, State
from pgctl.model.server.server_state import Phase, PredecessorState
from pgctl.model.stored import membership
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import show_list


class Objection(NamedTuple):
    """This says why a member must not acquire the leader lock yet, and for how many seconds at most."""

    text: str
    seconds: float = math.inf
    is_mere_doubt: bool = False


def objection_to(view: View, effects: tuple[Request[Answer], ...]) -> Objection | None:
    """Returns the objection if one of the effects acquires the leader lock, which only a cycle that has read it does."""
    if not any(isinstance(effect, HoldLease) for effect in effects):
        return None
    assert was_read(view)
    return objection(view)


@derived
def objection(view: ReadView) -> Objection | None:
    """Returns why another primary may still commit, or None if this member may acquire the leader lock."""
    name = _predecessor(view)
    if view.lease.rests_on_promises(view.now):
        return None
    if name is not None and failsafe.is_any_member_bound(view):
        # Of another member's promise it is only known that it lasts no longer than a TTL.
        return Objection(f"{name} may lead in failsafe mode", failsafe.promise_left(view) or view.settings.ttl)
    if (seconds := lease_left(view)) > 0:
        return Objection(f"the lease of {name} may not have ended", seconds)

    # With these votes, every set of standbys that could confirm a commit of the predecessor has one that no longer will.
    is_outvoted = view.cluster.synchronous and view.server.phase is Phase.STANDBY and candidates.standing(view).elected
    is_requested = failover_requests.is_due_for_this_member(view)
    # The predecessor has stopped for the requested member, so a server that was promoted by hand does not come between them.
    has_handed_over = name is not None and failover_requests.is_due(view) and _is_retired(view, name)
    seconds = failover_requests.GRACE - vacancy.duration(view)
    is_promoted_by_hand = view.server.phase is Phase.PRIMARY and not view.cluster.upgrade.open
    if has_handed_over and is_promoted_by_hand and not is_requested and seconds > 0:
        return Objection(f"{name} has handed over to another member", seconds)
    if (primaries := _primaries_with_agent(view)) and not (is_requested and (is_outvoted or has_handed_over)):
        return Objection(f"{show_list(primaries)} still runs as a primary")
    if name is None or is_outvoted or remote_primary.standby_cluster(view) is not None:
        return None
    if view.predecessor is PredecessorState.PRIMARY:
        return Objection(f"{name} still runs as a primary, without its agent")
    if _is_retired(view, name):
        return None
    remembered = view.recall(Vacancy)
    # The fence would have ended a server that opens no session, or still streams, unless that is a standby.
    is_slow = view.predecessor is PredecessorState.SILENT and _streams_without_agent(view, name)
    lacks_fence = remembered.was_paused_primary or view.predecessor is PredecessorState.UNDISCLOSED or is_slow
    if _is_overruled(view):
        seconds = last_sight_left(view) if is_seen_running(view) else 0.0
    else:
        seconds = max(vacancy.doubt_left(view) if lacks_fence else 0.0, last_sight_left(view))
    text = f"the primary of {name} may still run without a fence"
    return Objection(text, seconds, is_mere_doubt=True) if seconds > 0 else None


def last_sight_left(view: View) -> float:
    """Returns the seconds for which a primary that was seen to run still counts as running. It may miss a question."""
    seen_at = view.recall(Vacancy).seen_running_at
    return 0.0 if seen_at is None else max(0.0, view.settings.ttl - view.since(seen_at))


def is_seen_running(view: View) -> bool:
    """Returns whether the predecessor has lately run as a primary, and has at most been silent since."""
    return last_sight_left(view) > 0 and not view.recall(Vacancy).is_refusing


def with_answers(view: View) -> View:
    """Returns the view with a memory of what the predecessor has just shown. Doubt begins only when that evidence ends."""
    if not was_read(view) or (name := _predecessor(view)) is None:
        return view
    remembered = view.recall(Vacancy)
    answer = view.peer(name)
    if answer is not None and answer.has_probed and answer.report.pause:
        may_run = answer.primary if answer.reachable else answer.state not in DOWN_STATES
        remembered = remembered._replace(was_paused_primary=may_run)
    remembered = remembered._replace(is_refusing=_is_refusing(view, name))
    answers_in_pause = remembered.was_paused_primary and name in _primaries_with_agent(view)
    if (
        view.predecessor is PredecessorState.PRIMARY
        or answers_in_pause
        or (_sends_wal(view, name) and not _is_retired(view, name))
    ):
        remembered = remembered._replace(seen_running_at=view.now, awaiting_since=view.now)
    elif _is_retired(view, name):
        remembered = remembered._replace(seen_running_at=None)
    return replace(view, memory=view.memory.put(remembered))


def _is_refusing(view: ReadView, name: str) -> bool:
    """Returns whether the predecessor's host refuses connections, and no stream or recent WAL shows that it runs."""
    has_sign_of_life = _streams_from(view, name) or _has_received_wal(view, within=view.settings.loop_wait)
    return view.predecessor is PredecessorState.REFUSING and not has_sign_of_life


def _sends_wal(view: ReadView, name: str) -> bool:
    """Returns whether WAL has arrived in this cycle that the predecessor may just have written.

    It may come through a cascade. But so does old WAL, so that needs a further sign: the server runs and opens no session,
    as in a smart shutdown, or it was lately seen as a primary and a firewall may reject the question since.
    """
    if _streams_without_agent(view, name):
        return view.recall(Progress).wal_grew_at == view.now
    may_be_behind_firewall = view.predecessor is PredecessorState.REFUSING and last_sight_left(view) > 0
    return (view.predecessor is PredecessorState.UNDISCLOSED or may_be_behind_firewall) and _has_received_wal(view, within=0)


def _has_received_wal(view: ReadView, *, within: float) -> bool:
    """Returns whether a stream has brought WAL so lately. In a standby cluster that says nothing about the last leader."""
    grew_at = view.recall(Progress).wal_grew_at
    streams = view.server.replication_state == "streaming" and remote_primary.standby_cluster(view) is None
    return streams and grew_at is not None and view.since(grew_at) <= within


def _predecessor(view: ReadView) -> str | None:
    """Returns the last leader while the lock is free, unless that was this member. A new agent takes it from the DCS."""
    remembered = view.recall(Vacancy)
    name = view.lost_promotion or remembered.former_leader or membership.last_leader(view.cluster)
    if not name and view.server.phase is Phase.STANDBY:  # Patroni names no leader in the DCS until the first promotion
        name = "the last leader"
    return None if name in ("", view.me) or remembered.has_acquired or view.cluster.leader else name


def lease_left(view: View) -> float:
    """Returns the seconds for which the predecessor may commit on a lease that the DCS has dropped early, or forgotten."""
    if not was_read(view) or (name := _predecessor(view)) is None or _is_retired(view, name):
        return 0.0
    remembered = view.recall(Vacancy)
    dropped_at = view.began(remembered.since) if view.lost_promotion else view.recall(LeaderLease).vanished_at
    # Fast failover deletes the lock on purpose, and rests on the second proof alone (`sync.host_loss`).
    sync = view.cluster.sync
    is_fast_failover = sync.leads(name) and sync.is_standby(view.me) and fast_failover.obstacle(view.cluster) is None
    ends_at = view.now if dropped_at is None or is_fast_failover else dropped_at + vacancy.former_ttl(view)
    return max(view.now, ends_at, remembered.former_lease_until or view.now) - view.now


def question(view: View) -> ReadPredecessor | None:
    """Returns the question to the predecessor's server, if no agent answers for it and the fence may not have acted."""
    if not was_read(view) or (name := _predecessor(view)) is None:
        return None
    answer = view.peer(name)
    if answer is not None and answer.has_probed:
        return None
    # A host that is lost would delay the cycle, so it is asked only by a member that depends on its answer.
    is_voter = view.cluster.synchronous and view.server.phase is Phase.STANDBY and not _is_overruled(view)
    may_acquire = view.server.to_recover or view.server.phase in (Phase.PRIMARY, Phase.STANDBY)
    is_fence_in_doubt = view.recall(Vacancy).was_paused_primary or answer is None
    is_host_up = answer is not None and (answer.unserved or answer.refused or answer.answered)
    if not is_host_up and (is_voter or not may_acquire or not is_fence_in_doubt or _is_retired(view, name)):
        return None
    keys = (key for key in (*view.cluster.members, *view.recall(Vacancy).known_members) if key.name == name)
    member = next(keys, Member.from_addresses(view.scope, name, None, view.cluster.status.conn_url))
    server = upstreams.member_as_upstream(view, member, slot=False)
    may_be_upstream = view.server.replication_state == "streaming" and remote_primary.standby_cluster(view) is None
    if (server is None and not may_be_upstream) or member.conn_url == view.host.conn_url:
        return None
    return ReadPredecessor(server, view.cluster.known_identifier or "", _end_of_last_primarys_wal(view))


def _end_of_last_primarys_wal(view: ReadView) -> Lsn | None:
    """Returns the end of the WAL here, if its stream has ended and the last primary is not known to have written more."""
    server = view.server
    if server.timeline is None or server.lsn is None or server.replication_state == "streaming":
        return None
    latest_timeline = max(view.cluster.history.timeline, view.cluster.timeline_claim.timeline)
    is_complete = server.timeline >= latest_timeline and server.lsn >= (vacancy.former_leader_lsn(view) or 0)
    return server.lsn if is_complete else None


def _is_retired(view: ReadView, name: str) -> bool:
    """Returns whether the predecessor was seen not to commit: by its agent, or else by its server or its key."""
    plan = view.cluster.upgrade
    if plan.open and plan.handed_over and not plan.fallback and (plan.leader, plan.new_primary) == (name, view.me):
        return True  # it has recorded that in the DCS, after its shutdown
    if name in _primaries_with_agent(view) or view.predecessor is PredecessorState.PRIMARY:
        return False
    answer = view.peer(name)
    if answer is not None and answer.has_probed:
        if answer.state in DOWN_STATES or (answer.state == State.STOPPING and not view.recall(Vacancy).was_paused_primary):
            return True
        # An agent that lacks the DCS still believes in its lease, and lets a start or a promotion continue. After a pause
        # a server that hangs, or starts over after the crash of a backend, may become a primary again too.
        has_noticed = answer.report.cluster_unlocked is not False
        is_settled = answer.reachable or not view.recall(Vacancy).was_paused_primary
        if has_noticed and is_settled:
            return True
    elif view.predecessor in (PredecessorState.STANDBY, PredecessorState.SHUT_DOWN):
        # An agent that is merely silent may be promoting or restarting that server, for as long as its lease lasts.
        return view.recall(Vacancy).was_paused_primary or (answer is not None and answer.unserved)
    key = view.cluster.member(name)
    return key is not None and key.state in (State.STOPPING, *DOWN_STATES)


def _streams_without_agent(view: ReadView, name: str) -> bool:
    answer = view.peer(name)
    return _streams_from(view, name) and answer is not None and answer.unserved


def _streams_from(view: ReadView, name: str) -> bool:
    upstream = upstreams.observe(view).upstream
    return upstream is not None and upstream.name == name and view.server.replication_state == "streaming"


def _primaries_with_agent(view: ReadView) -> list[str]:
    """Returns the members that answer as a primary. One that has shut down to hand over keeps that role for a moment."""
    primaries = (peer for peer in view.peers or () if peer.reachable and peer.primary and not peer.report.shutdown_lsn)
    return [peer.name for peer in primaries if not data_assessment.is_foreign(view.cluster, peer.identifier)]


def _is_overruled(view: ReadView) -> bool:
    request = view.cluster.failover_request
    is_manual_failover = request is not None and not request.switchover and failover_requests.is_due_for_this_member(view)
    return is_manual_failover or view.server.phase is Phase.PRIMARY
