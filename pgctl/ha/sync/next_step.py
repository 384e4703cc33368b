"""A leader's synchronous replication: from a view to the one next write of `/sync` or of the names. Pure.

Invariant: first PostgreSQL, then `/sync`. A step is decided only while PostgreSQL runs with the names that were last written
to its configuration, and each step ends the matter for this cycle; the next cycle, a moment later, decides on the next one.
`/sync` is written with the revision that was read: if another wrote in between, the cycle ends. `planner` has the proof.

A server that refuses its agent cannot confirm its names. Then the names last written count as in effect, and no standby
counts as proven. Every step that needs no proof is also safe under the names before.

A DCS that lags may show `/sync` as it was before the last write. The leader would then remove names that the present `/sync`
needs. So a revision that this leader has overwritten is not trusted: the leader writes it back first, which fails if it is
old.

Without the DCS a primary is started with the names that it last ran with. Each write of `/sync` was decided under names in
effect, so they enforce whatever `/sync` says by now. The last reading of `/sync` may be from before such a write.
"""

from typing import NamedTuple

from pgctl.ha.sync import candidates as sync_candidates
from pgctl.ha.sync import evidence as sync_evidence
from pgctl.ha.sync import host_loss, planner, slow
from pgctl.ha.sync.evidence import SyncEvidence
from pgctl.ha.sync.planner import CurrentSync, PublishedVoters, RequiredStandbys
from pgctl.ha.types.effects import Answer, EffectOutcome, NudgeStandbys, WriteSync
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.cluster import Revision
from pgctl.model.server import Phase
from pgctl.model.sync import SyncNames, SyncState, parse_sync_names, show_sync_names

SOON = 0.05
"""Seconds until the next cycle while a step is under way: a server reads its configuration within milliseconds."""
REMEMBERED_WRITES = 16
"""How many writes of `/sync` are remembered, with the revision before each: far more than a DCS lags behind."""
NUDGES = 2
"""The first when the names are seen in effect, the second because a walsender may read its configuration a moment later."""


class SyncStep(NamedTuple):
    """The names to run with (None: the operator's own), what to write, whether more is to come, and words for people.

    `rewrite`: they were written before, and may have been overridden since. `awaits`: time alone may change this.
    """

    names: str | None
    write: WriteSync | None = None
    pending: bool = False
    reason: str = ""
    alarm: bool = False
    rewrite: bool = False
    awaits: bool = False


class OwnSyncWrites(NamedTuple):
    """Revisions that the last own writes of `/sync` were made upon: a reading that still has one of them may be old."""

    upon: tuple[Revision, ...] = ()


class NamesInEffect(NamedTuple):
    """The names that the primary here was last seen to run with; None if it was not seen."""

    names: str | None = None


def observe(view: View) -> NamesInEffect:
    """Names are changed only in cycles that have read the DCS, but may come into effect later."""
    if view.server.phase is not Phase.PRIMARY:
        return view.recall(NamesInEffect)
    if was_read(view):
        return NamesInEffect(running_names(view))
    return view.recall(NamesInEffect) if view.server.problem else NamesInEffect(view.server.sync_names)


def choose(view: ReadView) -> SyncStep:
    """The next step of a leader with a running primary."""
    cluster = view.cluster
    revision, running = cluster.revision("sync"), running_names(view)
    if not view.settings.synchronous:
        gone = WriteSync(SyncState(), revision) if cluster.sync.active else None
        return SyncStep(running if gone else None, gone, gone is not None)
    if cluster.sync.leader != view.me:
        return SyncStep(running, WriteSync(SyncState(view.me), revision), True)
    written = view.memory.conf
    if written is None or written.standby or written.sync_names is None:
        return SyncStep(running, pending=True)
    if parse_sync_names(written.sync_names) != parse_sync_names(running):
        reason = f"PostgreSQL has not taken up {written.sync_names or 'no names'!r} yet"
        return SyncStep(written.sync_names, None, True, reason, rewrite=True)
    if revision in view.recall(OwnSyncWrites).upon:
        return SyncStep(
            written.sync_names, WriteSync(cluster.sync, revision), True, "the DCS may not show the last write yet"
        )
    return _step(view, written.sync_names, revision)


def _step(view: ReadView, running: str, revision: Revision) -> SyncStep:
    now = current_sync(view)
    goal = sync_candidates.goal(view, now.published)
    step = planner.next_step(now, goal)
    reason, alarm = _describe(view, now)
    if isinstance(step, PublishedVoters):
        state = SyncState(view.me, tuple(sorted(step.voters)), step.quorum)
        return SyncStep(running, WriteSync(state, revision), True, reason, alarm)
    if isinstance(step, RequiredStandbys):
        return SyncStep(sync_names_text(view, step), None, True, reason, alarm)
    names = sync_names_text(view, now.required) if now.required == goal.required else running
    awaits = bool(sync_candidates.returning(view, now.published))
    proof_due = now.published != goal.published and not view.server.problem
    return SyncStep(names, None, proof_due or names != running, reason, alarm, awaits=awaits)


def note_write(memory: Memory, upon: Revision, answer: Answer) -> Memory:
    """The memory with the revision that `/sync` was written upon, whatever the answer. The revision that a write made is
    valid.

    Kubernetes keeps the revision when the same text is written again, so that revision would never be trusted.
    """
    made = answer.revision if answer.outcome is EffectOutcome.APPLIED else None
    last = (*memory.of(OwnSyncWrites).upon, upon)[-REMEMBERED_WRITES:]
    return memory.put(OwnSyncWrites(tuple(each for each in last if each != made)))


def rewrite_sync(view: View) -> tuple[WriteSync, ...]:
    """`/sync` as it was read, written before a server accepts writes with names that enforce it.

    If the reading is old, the write is refused and ends the cycle. If it succeeds, the DCS refuses every earlier write that
    is still on its way, also one of an earlier agent.
    """
    if not view.settings.synchronous or view.cluster is None:
        return ()
    return (WriteSync(view.cluster.sync, view.cluster.revision("sync")),)


def nudge_standbys(view: View) -> tuple[NudgeStandbys, ...]:
    """After a change of names, lets PostgreSQL check the commits that wait by the old ones."""
    evidence = view.recall(SyncEvidence)
    return (NudgeStandbys(),) if view.settings.synchronous and evidence.names and evidence.nudges < NUDGES else ()


def running_names(view: ReadView) -> str:
    """The names in effect. If the server cannot be asked: those last written, or else those that `/sync` needs."""
    if not view.server.problem:
        return view.server.sync_names
    written = view.memory.conf
    return names_for(view, view.cluster.sync) if written is None or written.sync_names is None else written.sync_names


def current_sync(view: ReadView) -> CurrentSync:
    """The present state, for the planner."""
    found = view.cluster.sync
    running = parse_sync_names(running_names(view))
    return CurrentSync(
        PublishedVoters(sync_evidence.member_spellings(view, found.standbys), found.quorum),
        RequiredStandbys(sync_evidence.member_spellings(view, running.names), running.needed),
        view.recall(SyncEvidence).proven,
        frozenset(sync_evidence.streaming(view)) - host_loss.lost(view),
        sync_evidence.provable(view),
    )


def sync_names_text(view: View, wanted: RequiredStandbys) -> str:
    """The parameter's text, in the form of the mode."""
    return show_sync_names(SyncNames(wanted.names, wanted.needed, sync_candidates.quorum_mode(view)))


def names_for(view: View, state: SyncState) -> str:
    """The names that enforce `state`."""
    voters = sync_evidence.member_spellings(view, state.standbys)
    names = planner.required_for(PublishedVoters(voters, state.quorum))
    return sync_names_text(view, sync_candidates.never_empty(names) if view.settings.synchronous_mode_strict else names)


def names_at_start(view: View) -> str | None:
    """The names for a server that is about to accept writes: those that enforce what is published. A running primary keeps
    its names. If neither is known, commits wait.
    """
    if not view.settings.synchronous:
        return None
    if was_read(view):
        return running_names(view) if view.server.phase is Phase.PRIMARY else names_for(view, view.cluster.sync)
    last = view.recall(NamesInEffect).names
    return sync_names_text(view, sync_candidates.never_empty(RequiredStandbys(planner.NONE, 0))) if last is None else last


def _describe(view: ReadView, now: CurrentSync) -> tuple[str, bool]:
    """The synchronous standbys, and whether to warn: in strict mode, if no member can confirm a commit."""
    listed = ", ".join(sorted(now.published.voters))
    if back := sync_candidates.returning(view, now.published):
        return f"commits wait until {', '.join(sorted(back))} has connected again", False
    if view.settings.synchronous_mode_strict and not sync_candidates.chosen_names(view):
        return "no synchronous standby: commits wait for one", True
    if stalled := ", ".join(sorted(slow.stalled(view))):
        return f"synchronous with {listed or 'no standby'}; connected, but confirming nothing: {stalled}", True
    if slower := ", ".join(sorted(slow.standbys(view))):
        return f"synchronous with {listed or 'no standby'}; too slow to confirm: {slower}", True
    return f"synchronous with {listed}" if listed else "no synchronous standby", False
