"""What every situation maintains beside its own action: fence, configuration, slots, member key, status, history.

Each step compares the present state with the desired one, and does nothing if they agree.
"""

from dataclasses import replace

from pgctl.ha import emptied_dcs, irreversible, reset_guard
from pgctl.ha.facts import jobs as job_facts
from pgctl.ha.facts import leadership as leadership_facts
from pgctl.ha.failover import failover_requests, failsafe, vote
from pgctl.ha.failover.failsafe import Topology
from pgctl.ha.replication import kept_settings, outdated_dcs, remote_primary, upstreams
from pgctl.ha.reporting import callbacks, event_history, member_key
from pgctl.ha.reporting.own_events import OwnEvents
from pgctl.ha.slots import logical_slots, slot_changes, wanted_slots
from pgctl.ha.sync import candidates as sync_candidates
from pgctl.ha.sync import first_checkpoint, next_step, slow
from pgctl.ha.sync.release import ReleaseRequest
from pgctl.ha.types.effects import (
    Answer,
    ClaimTimeline,
    EndReplayBlockers,
    KeepLogicalSlots,
    MoveFence,
    PublishMember,
    RemoveReplacedData,
    Request,
    RequestCheckpoint,
    SetSlots,
    WriteConf,
    WriteConfig,
    WriteFailsafe,
    WriteHistory,
    WriteInitialize,
    WriteStatus,
)
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.rule import Plan
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.server.server_config import LogicalPlan, ServerConfig, SlotPlan
from pgctl.model.server.server_state import Phase, ServerState
from pgctl.model.stored.cluster import Revision
from pgctl.model.wal import timelines
from pgctl.model.wal.history import TimelineClaim

Effects = tuple[Request[Answer], ...]

WATCH_EVERY = 1.0
"""Seconds between two probes of a synchronous leader's server, between cycles.

Commits wait for synchronous standbys, and only the server knows soon that one of them is gone. Any news starts a cycle,
which decides.
"""
_WHILE_ALONE = 0.15
"""Seconds between two cycles of a primary that was just promoted or started, until a standby has connected."""


def publish(view: View) -> Effects:
    """Writes the own member key if it differs from the DCS's, and once after each start of the agent, as the old key is on
    an older lease.
    """
    if not was_read(view):
        return ()
    wanted = member_key.member(view)
    stored = view.cluster.member(view.me)
    is_current = stored is not None and stored == wanted._replace(cluster=stored.cluster)
    known = is_current and view.memory.published is not None
    return () if known else (PublishMember(wanted),)


def fence(view: View, *, armed: bool) -> Effects:
    return () if view.memory.fence_armed is armed else (MoveFence(armed),)


def arm_fence(view: View) -> Effects:
    """Arms a busy leader's fence again after a pause has disarmed it."""
    writable = view.server.phase is Phase.PRIMARY or job_facts.starting_as_primary(view)
    open_still = view.settings.pause or view.lease.left(view.now) <= 0 or not writable
    return () if open_still else fence(view, armed=True)


def conf(view: View, wanted: ServerConfig, *, again: bool = False) -> Effects:
    """Writes the server's configuration if it differs from the last one, or `again`."""
    if was_read(view):  # not in a job's configuration, as a job may replace the data
        wanted = replace(wanted, last_promotion=outdated_dcs.promotion_to_record(view), kept_names=emptied_dcs.to_keep(view))
    written = view.memory.conf == wanted and not again and not _may_need_other_password(view, wanted)
    recovers = bool(view.server.to_recover)  # by an operator's settings, which are left alone
    down = view.server.phase not in (Phase.PRIMARY, Phase.STANDBY, Phase.STARTING)
    return () if written or recovers or down or (wanted.standby and _opens_as_primary(view)) else (WriteConf(wanted),)


def _opens_as_primary(view: View) -> bool:
    """Whether a primary is in crash recovery. With a standby's configuration its commits would then wait for nobody."""
    was_primary = view.memory.conf is not None and not view.memory.conf.standby
    return was_primary and view.server.phase is Phase.STARTING and not view.server.standby_signal


def _may_need_other_password(view: View, wanted: ServerConfig) -> bool:
    """Whether the upstream may accept only the other of two passwords by now. Not asked in a race, as it takes time."""
    led = was_read(view) and view.cluster.leader is not None
    return view.host.two_passwords and wanted.standby and led and view.server.replication_state != "streaming"


def leading(view: ReadView) -> Plan:
    """For a leader with a running primary: repairs the cluster's keys, keeps slots, and publishes the position."""
    sync, synchronous = next_step.choose(view), view.settings.synchronous
    reported, memory = report(view, callbacks.PRIMARY)
    effects = (
        *fence(view, armed=not view.settings.pause),
        *repair_records(view),
        *close_fulfilled_request(view),
        *topology(view),
        *filter(None, (sync.write,)),
        *conf(view, replace(upstreams.primary_conf(view), sync_names=sync.names), again=sync.rewrite),
        *next_step.nudge_standbys(view),
        *replication_slots(view, leading=True),
        *history(view),
        *reported,
        *((RequestCheckpoint(view.server.timeline),) if first_checkpoint.is_due(view) else ()),
    )
    expects_standby = (synchronous and sync_candidates.expected(view)) or view.recall(OwnEvents).measures_wait
    is_unsettled = sync.pending or sync.awaits or expects_standby or first_checkpoint.is_outstanding(view)
    watch = synchronous and not is_unsettled and only_positions(effects)
    wake_in = WATCH_EVERY if synchronous and not watch else None
    if sync.pending or expects_standby:
        wake_in = next_step.SOON if sync.pending else _WHILE_ALONE
    return Plan(effects, memory, wake_in, sync.reason, synchronous, sync.alarm, watch)


def report(view: ReadView, role: str) -> tuple[Effects, Memory]:
    """The last effects of a leader's cycle: `/status`, its own key, the first callback, and the event history."""
    status = member_key.status(view)
    written = () if status == view.cluster.status else (WriteStatus(status),)
    memory = view.memory.put(wanted_slots.retained(view))
    recorded, memory = event_history.update(view, memory)
    return (*written, *publish(view), *callbacks.on_agent_start(view, role), *recorded, *replaced_data(view)), memory


def replaced_data(view: View) -> Effects:
    """Removes the data that a clone has replaced, once the gate allows that."""
    removal = RemoveReplacedData()
    return (removal,) if view.server.replaced_data and irreversible.objection(view, removal) is None else ()


def only_positions(effects: tuple[Request[Answer], ...]) -> bool:
    """Whether a cycle with these effects wrote only positions. Then a probe of the server each second is enough until the
    next one is due.
    """
    return all(isinstance(effect, WriteStatus | PublishMember) for effect in effects)


def unchanged(view: View, server: ServerState) -> bool:
    """Whether a cycle with this server would do no more than the last one. `view` is that one's, with the memory it left."""
    if (
        not was_read(view)
        or slow.suspected(view, server)
        or _state_without_positions(server) != _state_without_positions(view.server)
    ):
        return False
    keeping = next_step.choose(replace(view, server=server))
    return keeping.write is None and not keeping.pending


def _state_without_positions(server: ServerState) -> tuple[object, ...]:
    """All that a leader acts upon, except positions."""
    senders = {(sender.application_name, sender.client_addr, sender.state) for sender in server.senders}
    return (server.phase, server.postmaster, server.timeline, server.checkpoint_timeline, server.sync_names,
            server.synchronous_commit, server.local_commits, server.pending_restart, senders)  # fmt: skip


def topology(view: ReadView) -> Effects:
    """Writes `/failsafe` while the mode is on, and once in each term as the leader in any case: see `failover.failsafe`."""
    wanted = failsafe.topology(view)
    known = view.recall(Topology).stored is not None and view.cluster.failsafe == wanted
    return () if known or not view.settings.failsafe_mode else (WriteFailsafe(wanted, view.cluster.revision("failsafe")),)


def replication_slots(view: ReadView, *, leading: bool) -> Effects:
    """Brings the slots here to those that are wanted."""
    return slot_effects(slot_changes.plan(view, leading=leading), logical_slots.plan(view, upstreams.leader_upstream(view)))


def slot_effects(physical: SlotPlan, logical: LogicalPlan) -> Effects:
    """Changes physical slots at once, logical ones beside the cycle."""
    found: list[Request[Answer]] = [SetSlots(physical)] if physical != SlotPlan() else []
    return (*found, KeepLogicalSlots(logical)) if logical != LogicalPlan() else tuple(found)


def history(view: ReadView) -> Effects:
    """Brings `/history` up to the primary's timeline. Until then a member that missed the promotion may open it again.

    So may a later promotion of a standby cluster, which has the remote primary's history: the claim is raised as well, where
    PostgreSQL has skipped numbers that the archive has.
    """
    known, timeline, own = view.cluster.history, view.server.timeline, view.server.history
    if not timeline or timeline == 1 or (known.timeline == timeline and (own is None or timelines.agree(own, known.line))):
        return ()
    skipped = 0 < view.cluster.timeline_claim.timeline < timeline
    claimed = (ClaimTimeline(TimelineClaim(timeline, view.me), view.cluster.revision("promotion")),) if skipped else ()
    return (*claimed, WriteHistory(timeline, known, view.settings.max_timelines_history))


def repair_records(view: ReadView) -> Effects:
    """Writes the cluster's identifier and its settings into the DCS if they are missing."""
    identifier, document = view.server.system_identifier, remote_primary.initial_config(view)
    found: list[Request[Answer]] = []
    if view.cluster.known_identifier is None and identifier:
        found.append(WriteInitialize(identifier, view.cluster.revision("initialize")))
    if view.cluster.config is None and document is not None:
        found.append(WriteConfig(document, view.cluster.revision("config")))
    return tuple(found)


def restore_settings(view: ReadView) -> Plan:
    """Writes the newer copy of the settings into the DCS, before the server starts with those of the DCS."""
    document = kept_settings.newer_settings(view) or {}
    return Plan((WriteConfig(document, view.cluster.revision("config")),), view.memory, wake_in=0.0)


def close_fulfilled_request(view: ReadView) -> Effects:
    """Closes a request for another leader than the former one, as this member is the leader now, and says if it named
    another candidate.
    """
    request = view.cluster.failover_request
    if request is None or not failover_requests.fulfilled(view):
        return ()
    other = request.candidate not in (None, view.me)
    return failover_requests.close(view, f"{view.me} took over, not {request.candidate}" if other else "")


def close_replaced_request(view: ReadView) -> Effects:
    """Closes a request for another leader together with acquiring the leader lock.

    Otherwise this member would hand over to that candidate later, and one request would cause two outages.
    """
    request = view.cluster.failover_request
    if request is None or not leadership_facts.asked_to_hand_over(view):
        return ()
    reason = f"{view.me} took over, not {request.candidate}" if request.candidate else f"no member took over but {view.me}"
    return failover_requests.close(view, reason)


def following(view: ReadView) -> Plan:
    """For a running standby: disarms the fence, sets the upstream, and keeps the slots for the other members."""
    memory = view.memory.put(ReleaseRequest())
    view = replace(view, memory=memory)
    if view.server.phase is Phase.PRIMARY:
        return Plan(publish(view), memory)
    effects: list[Request[Answer]] = []
    led = view.cluster.leader is not None
    if view.server.phase in (Phase.STANDBY, Phase.DOWN):
        # A server that starts, stops or does not answer may still be a primary.
        effects += fence(view, armed=False)
    if vote.must_detach(view):
        effects += detach(view)
    elif led or memory.conf is not None:
        # Without a leader a new agent knows no upstream, so the server keeps the one that it has.
        effects += conf(view, reset_guard.standby_conf(view))
    if led:
        # Nothing may delay a race; missing slots are created after it.
        effects += replication_slots(view, leading=False)
        effects += replaced_data(view)
    effects += publish(view)
    if view.server.phase is Phase.STANDBY:
        effects += callbacks.on_agent_start(view, callbacks.REPLICA)
    return Plan(tuple(effects), memory)


def detach(view: View) -> Effects:
    """Takes the upstream from this standby.

    It is the startup process that stops the WAL receiver, and it does not while replay waits for a query.
    """
    unblocked = (EndReplayBlockers(),) if view.server.replay_blockers and not view.server.detached else ()
    return (*conf(view, replace(upstreams.standby_conf(view), upstream=None)), *unblocked)


def quiet(view: View) -> Plan:
    """Writes only the member key: a job is at work on the server, or there is no server."""
    return Plan(publish(view), view.memory)


def add(plan: Plan, *effects: Request[Answer], **changes: object) -> Plan:
    """`plan` with further effects after its own, and with replaced fields."""
    return replace(plan, effects=(*plan.effects, *effects), **changes)  # type: ignore[arg-type]


def election_revisions(view: ReadView) -> dict[str, Revision]:
    """The keys that decide a race, with the revisions that this view had."""
    return {key: view.cluster.revision(key) for key in ("sync", "failover", "config", "initialize", "failsafe")}
