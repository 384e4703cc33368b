"""Decides on the leader's next write of `/sync` or of synchronous_standby_names, which are "the names" here. Pure.

Invariant. A step is decided only while PostgreSQL runs with the names that were last written to its configuration. A cycle
takes one step at most, and the next cycle, a moment later, decides on the next one.
`/sync` is written with the revision that was read: if another wrote in between, the cycle ends. `planner` has the proof.

`planner` chooses the steps. A standby is *proven* once it has flushed every commit acknowledged under earlier names.

A server that refuses its agent cannot confirm its names. Then the names last written count as in effect, and no standby
counts as proven. Every step that needs no proof is also safe under the names before. If the names last written are not
known either, the server gets those that `/sync` needs, as at a start: only after `/sync` has been written back.

A DCS that lags may show `/sync` as it was before the last write. The leader would then remove names that the present `/sync`
needs. So a revision that this leader has overwritten is not trusted: the leader writes it back first, which fails if it is
old. A new agent does that too, because a write of its predecessor may still be on its way.

Without the DCS a primary is started with the names that it last ran with. Each write of `/sync` was decided under names in
effect, so they enforce whatever `/sync` says by now. The last reading of `/sync` may be from before such a write.

Somebody else may change the names, as by ALTER SYSTEM. If they then no longer enforce `/sync`, its standbys may lack
commits. The leader remembers that until it has taken them out of `/sync`, whatever becomes of the names, the server or
the agent (`ServerConfig.sync_bypassed`). They return only when they are proven again.
"""

from typing import NamedTuple

from pgctl.ha.sync import candidates as sync_candidates
from pgctl.ha.sync import evidence as sync_evidence
from pgctl.ha.sync import host_loss, namesakes, planner, slow
from pgctl.ha.sync.evidence import SyncEvidence
from pgctl.ha.sync.planner import CurrentSync, PublishedVoters, RequiredStandbys
from pgctl.ha.types.effects import Answer, EffectOutcome, NudgeStandbys, WriteSync
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import ReadView, View, as_last_read, was_read
from pgctl.model.server.server_state import ABSENT_STANDBY, Phase
from pgctl.model.stored.cluster import Revision
from pgctl.model.stored.sync import SyncNames, SyncState, parse_sync_names, show_sync_names

SOON = 0.05
"""While a step is under way, the next cycle runs after so many seconds. A server reloads within milliseconds."""
REMEMBERED_WRITES = 16
"""So many writes of `/sync` are remembered, which is far more than a DCS lags behind."""
NUDGES = 2
"""The standbys are nudged when the names are seen in effect, and again because a walsender may reload a moment later."""


class SyncStep(NamedTuple):
    """This is what the leader does about synchronous replication in one cycle."""

    names: str | None
    """The server is to run with these names. None leaves the operator's own setting in effect."""
    write: WriteSync | None = None
    pending: bool = False
    """Another step follows soon."""
    reason: str = ""
    """This describes the state for people."""
    alarm: bool = False
    """The reason is logged as a warning."""
    rewrite: bool = False
    """The configuration was written before, but only in part, or its names may have been overridden since."""
    awaits: bool = False
    """The step may change by the passing of time alone."""


class OwnSyncWrites(NamedTuple):
    """This leader has overwritten these revisions of `/sync`, so a reading that still has one of them may be old."""

    upon: tuple[Revision, ...] = ()
    """`/sync` had these revisions just before the writes."""
    was_any_applied: bool = False
    """Until one was, a write of the previous agent may still arrive."""


class NamesInEffect(NamedTuple):
    """The primary here was last seen to run with these names. They are None if it was never seen."""

    names: str | None = None
    were_too_weak: bool = False
    """Since then it was seen with names that do not enforce `/sync`, so the standbys there may lack acknowledged commits."""


def observe(view: View) -> NamesInEffect:
    """Remembers the names in effect. They are changed only in cycles that have read the DCS, but may take effect later."""
    last = view.recall(NamesInEffect)
    if are_names_too_weak(view):
        return last._replace(were_too_weak=True)  # no start may use these names
    if view.server.sync_bypassed and view.memory.conf is None:  # an earlier agent has left that mark
        last = last._replace(were_too_weak=True)
    if was_read(view) and not lists_own_standbys(view) and not _may_be_outdated(view):
        last = last._replace(were_too_weak=False)
    if view.server.phase is not Phase.PRIMARY:
        return last
    if was_read(view):
        return last._replace(names=running_names(view))
    return last if view.server.problem else last._replace(names=view.server.sync_names)


def lists_own_standbys(view: ReadView) -> bool:
    """Returns whether `/sync` says that some standby has the commits of this member's primary."""
    return view.settings.synchronous and view.cluster.sync.leader == view.me and bool(view.cluster.sync.standbys)


def are_names_too_weak(view: View) -> bool:
    """Returns whether the server may acknowledge commits, or may have, that no standby in `/sync` is sure to have.

    If the server cannot be asked, as after a crash, what ALTER SYSTEM has set counts as in effect.
    """
    server = view.server
    names = server.sync_names if server.queried else server.altered_sync_names
    last_view = as_last_read(view)
    if last_view is None or not lists_own_standbys(last_view) or server.stays_in_recovery or names in (None, ABSENT_STANDBY):
        return False
    if _may_be_outdated(last_view) and names in (view.recall(NamesInEffect).names, _last_written_names(view)):
        return False  # this leader has chosen them, for a later `/sync`
    return not planner.overlap(_published(last_view), _required(view, names or ""))


def _may_be_outdated(view: ReadView) -> bool:
    """Returns whether this leader has tried to overwrite the `/sync` that it has read."""
    return view.cluster.revision("sync") in view.recall(OwnSyncWrites).upon


def choose(view: ReadView) -> SyncStep:
    """Returns the next step of a leader whose primary runs."""
    step = _choose(view)
    return step._replace(rewrite=True) if view.server.conf_write_due else step


def _choose(view: ReadView) -> SyncStep:
    """Returns the step that `/sync` and the names call for.

    The planner is asked only after these preconditions are met, one in each cycle:

    1. `/sync` names this member as its leader. If synchronous mode is off, `/sync` is emptied instead, and nothing follows.
    2. This agent has written a primary's names to the configuration.
    3. PostgreSQL runs with those names.
    4. The reading of `/sync` is not one that this leader has already overwritten, or that its previous agent may have.
    """
    cluster = view.cluster
    revision = cluster.revision("sync")
    running = running_names(view)
    if not view.settings.synchronous:
        return SyncStep(running, WriteSync(SyncState(), revision), pending=True) if cluster.sync.active else SyncStep(None)
    if cluster.sync.leader != view.me:
        return SyncStep(running, WriteSync(SyncState(view.me), revision), pending=True)
    written = view.memory.conf
    if written is None or written.standby or written.sync_names is None or written.sync_names == ABSENT_STANDBY:
        # The new primary of a major upgrade has acknowledged no commit yet, so it begins like a promoted standby.
        if are_names_unknown(view) or running == ABSENT_STANDBY:
            return SyncStep(names_for(view, cluster.sync), WriteSync(cluster.sync, revision), pending=True)
        return SyncStep(running, pending=True)
    if parse_sync_names(written.sync_names) != parse_sync_names(running):
        reason = f"PostgreSQL has not taken up {written.sync_names or 'no names'!r} yet"
        return SyncStep(written.sync_names, pending=True, reason=reason, rewrite=True)
    if view.server.altered_sync_names not in (None, written.sync_names):  # the next reload would put them into effect
        return SyncStep(written.sync_names, pending=True, reason="ALTER SYSTEM has set other names", rewrite=True)
    if _may_be_outdated(view) or not view.recall(OwnSyncWrites).was_any_applied:
        reason = "the DCS may not show the last write yet"
        return SyncStep(written.sync_names, WriteSync(cluster.sync, revision), pending=True, reason=reason)
    return _step_from_planner(view, written.sync_names, revision)


def _step_from_planner(view: ReadView, running: str, revision: Revision) -> SyncStep:
    """Returns the planner's next step, for a server that runs with the names that were last written."""
    current = current_sync(view)
    goal = sync_candidates.goal(view, current.published)
    step = planner.next_step(current, goal)
    reason, alarm = _describe(view, current)
    if isinstance(step, PublishedVoters):
        state = SyncState(view.me, tuple(sorted(step.voters)), step.quorum)
        return SyncStep(running, WriteSync(state, revision), pending=True, reason=reason, alarm=alarm)
    if isinstance(step, RequiredStandbys):
        return SyncStep(sync_names_text(view, step), pending=True, reason=reason, alarm=alarm)
    # The planner has no step now. Names that are at the goal are still written in the form that the present mode needs.
    names = sync_names_text(view, current.required) if current.required == goal.required else running
    awaits_standby = bool(sync_candidates.returning(view, current.published))
    awaits_proof = current.published != goal.published and not view.server.problem
    return SyncStep(names, pending=awaits_proof or names != running, reason=reason, alarm=alarm, awaits=awaits_standby)


def note_write(memory: Memory, upon: Revision, answer: Answer) -> Memory:
    """Remembers the revision that `/sync` was written upon, whatever the answer was.

    The revision that the write has made is never among them, because it would never be trusted.
    """
    earlier = memory.of(OwnSyncWrites)
    is_applied = answer.outcome is EffectOutcome.APPLIED
    new_revision = answer.revision if is_applied else None
    overwritten = (revision for revision in (*earlier.upon, upon)[-REMEMBERED_WRITES:] if revision != new_revision)
    return memory.put(OwnSyncWrites(tuple(overwritten), earlier.was_any_applied or is_applied))


def rewrite_sync(view: View) -> tuple[WriteSync, ...]:
    """Writes `/sync` again as it was read, before a server accepts writes with names that enforce it.

    If the reading is old, the write is refused and ends the cycle. If it succeeds, the DCS refuses every earlier write that
    is still on its way, also one of an earlier agent.
    """
    if not view.settings.synchronous or view.cluster is None:
        return ()
    return (WriteSync(view.cluster.sync, view.cluster.revision("sync")),)


def nudge_standbys(view: View) -> tuple[NudgeStandbys, ...]:
    """Makes the standbys answer after a change of names, so that PostgreSQL checks the waiting commits again."""
    evidence = view.recall(SyncEvidence)
    return (NudgeStandbys(),) if view.settings.synchronous and evidence.names and evidence.nudges < NUDGES else ()


def running_names(view: ReadView) -> str:
    """Returns the names in effect.

    If the server cannot be asked, those that were last written count, or else those that `/sync` needs.
    """
    if not view.server.problem:
        return view.server.sync_names
    last_written = _last_written_names(view)
    return names_for(view, view.cluster.sync) if last_written is None else last_written


def are_names_unknown(view: View) -> bool:
    """Returns whether the server cannot be asked for its names, and this agent does not know which it last wrote."""
    return bool(view.server.problem) and _last_written_names(view) is None


def _last_written_names(view: View) -> str | None:
    return None if view.memory.conf is None else view.memory.conf.sync_names


def current_sync(view: ReadView) -> CurrentSync:
    """Returns the present state in the planner's terms."""
    return CurrentSync(
        published=_published(view),
        required=_required(view, running_names(view)),
        proven=view.recall(SyncEvidence).proven,
        streaming=_streaming_standbys(view),
        provable=sync_evidence.provable(view),
        ambiguous=sync_evidence.lists_ambiguous_name(view),
    )


def _published(view: ReadView) -> PublishedVoters:
    sync = view.cluster.sync
    return PublishedVoters(sync_evidence.member_spellings(view, sync.standbys), sync.quorum)


def _required(view: View, names: str) -> RequiredStandbys:
    parsed = parse_sync_names(names)
    return RequiredStandbys(sync_evidence.member_spellings(view, parsed.names), parsed.needed)


def _streaming_standbys(view: ReadView) -> planner.Names:
    """Returns the standbys that commits may wait for while another one is being proven.

    If the server cannot be asked, its walsenders are an old answer, and no proof ends that wait. So only standbys count that
    could remain synchronous.
    """
    if view.server.problem:
        return frozenset(standby.member.name for standby in sync_candidates.eligible(view))
    return frozenset(sync_evidence.streaming(view)) - host_loss.lost(view)


def sync_names_text(view: View, wanted: RequiredStandbys) -> str:
    """Returns the value of synchronous_standby_names, in the form that the mode needs."""
    return show_sync_names(SyncNames(wanted.names, wanted.needed, sync_candidates.quorum_mode(view)))


def names_for(view: View, state: SyncState) -> str:
    """Returns the value of synchronous_standby_names that enforces this state of `/sync`."""
    voters = sync_evidence.member_spellings(view, state.standbys)
    names = planner.required_for(PublishedVoters(voters, state.quorum))
    return sync_names_text(view, sync_candidates.never_empty(names) if view.settings.synchronous_mode_strict else names)


def names_of_standby(view: View) -> str | None:
    """Returns the names for a server in recovery.

    In strict mode a promotion waits until the checkpointer has turned on the waiting for standbys, which it cannot do during
    a busy restartpoint. So in that mode a standby always runs with a placeholder name, which keeps the waiting on.
    """
    return names_for(view, SyncState()) if view.settings.synchronous else None


def names_at_start(view: View) -> str | None:
    """Returns the names for a server that is about to accept writes, which must enforce what `/sync` says.

    A running primary keeps its names, or gets those that it is about to reload: `/sync` may list them before it stops.
    Without the DCS the server gets those that it last ran with. If these are not known either, commits wait.
    """
    if not view.settings.synchronous:
        return None
    if was_read(view):
        return _written_names(view) if view.server.phase is Phase.PRIMARY else names_for(view, view.cluster.sync)
    last_in_effect = view.recall(NamesInEffect).names
    if last_in_effect is None and view.leader_record is not None:
        last_in_effect = view.leader_record.replication.sync_names
    if last_in_effect is not None:
        return last_in_effect
    return sync_names_text(view, sync_candidates.never_empty(RequiredStandbys()))


def _written_names(view: ReadView) -> str:
    """Returns the names in the primary's configuration file."""
    written = view.memory.conf
    return running_names(view) if written is None or written.standby or written.sync_names is None else written.sync_names


def _describe(view: ReadView, current: CurrentSync) -> tuple[str, bool]:
    """Describes the synchronous standbys for people, and says whether that is a warning."""
    listed = ", ".join(sorted(current.published.voters))
    if returning := sync_candidates.returning(view, current.published):
        return f"commits wait until {', '.join(sorted(returning))} has connected again", False
    commits_wait = view.settings.synchronous_mode_strict and not sync_candidates.chosen_names(view)
    state = f"synchronous with {listed}" if listed else "no synchronous standby"
    if commits_wait:
        state = "no synchronous standby: commits wait for one"
    if ambiguous := ", ".join(sorted(namesakes.ambiguous(view).keys() - {view.me})):
        return f"{state}; another receiver streams under the name {ambiguous}", True
    if commits_wait:
        return state, True
    if stalled := ", ".join(sorted(slow.stalled(view))):
        return f"synchronous with {listed or 'no standby'}; connected, but confirming nothing: {stalled}", True
    if too_slow := ", ".join(sorted(slow.standbys(view))):
        return f"synchronous with {listed or 'no standby'}; too slow to confirm: {too_slow}", True
    return state, False
