"""This module has the steps that keep the fence, the configuration, the slots and the keys in the DCS up to date.

A step compares the present state with the desired one. It returns the effects that remove the difference, or none if there
is none. The actions of rules are built from these steps. A *routine* is the plan with all steps for a healthy leader or
standby.
"""

from dataclasses import replace

from pgctl.ha import irreversible
from pgctl.ha.facts import jobs as job_facts
from pgctl.ha.facts import leadership as leadership_facts
from pgctl.ha.failover import failover_requests, reset_guard, vote
from pgctl.ha.lease import failsafe
from pgctl.ha.lease.failsafe import Topology
from pgctl.ha.remembered import emptied_dcs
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
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Revision
from pgctl.model.wal import timelines
from pgctl.model.wal.history import TimelineClaim

Effects = tuple[Request[Answer], ...]

WATCH_EVERY = 1.0
"""A leader with synchronous replication probes its server at this interval, in seconds, even while no cycle is due.

Commits wait for a synchronous standby that is gone, and the server notices that long before the DCS does. If a probe finds
a change, a cycle starts.
"""
_CYCLE_DELAY_UNTIL_STANDBY_CONNECTS = 0.15
"""Seconds between two cycles of a primary that was just promoted or started, until a standby has connected."""


def publish_member(view: View) -> Effects:
    """Writes this member's key if it differs from the one in the DCS.

    It is also written once after each start of the agent, because the old key would expire with the previous agent's lease.
    """
    if not was_read(view):
        return ()
    member = member_key.member(view)
    stored = view.cluster.member(view.me)
    is_current = stored is not None and stored == member._replace(cluster=stored.cluster)
    was_written_by_this_agent = view.memory.published is not None
    return () if is_current and was_written_by_this_agent else (PublishMember(member),)


def set_fence(view: View, *, armed: bool) -> Effects:
    """Arms or disarms the fence, unless it is known to be in that state."""
    return () if view.memory.fence_armed is armed else (MoveFence(armed),)


def arm_fence(view: View) -> Effects:
    """Arms the fence of a leader whose server is a primary, or starts as one. A pause may have left the fence disarmed."""
    is_or_starts_as_primary = view.server.phase is Phase.PRIMARY or job_facts.starting_as_primary(view)
    leave_disarmed = view.settings.pause or view.lease.seconds_left(view.now) <= 0 or not is_or_starts_as_primary
    return () if leave_disarmed else set_fence(view, armed=True)


def write_conf(view: View, conf: ServerConfig, *, again: bool = False) -> Effects:
    """Writes the server's configuration if it differs from the last one. With `again` it is written even if it does not."""
    if was_read(view):
        # The last promotion and the members' names are saved in the data directory, in case the DCS loses them. They are
        # added only here, and not to the configuration that a job gets, because a job may replace that directory.
        conf = replace(
            conf, last_promotion=outdated_dcs.promotion_to_record(view), kept_names=emptied_dcs.names_to_keep(view)
        )
    is_current = view.memory.conf == conf and not again and not _may_need_other_password(view, conf)
    recovers_backup = bool(view.server.to_recover)  # the operator's recovery settings must be left alone
    is_down = view.server.phase not in (Phase.PRIMARY, Phase.STANDBY, Phase.STARTING)
    # With a standby's configuration, a server that comes up as a primary would let its commits wait for no standby.
    would_misconfigure_primary = conf.standby and not view.server.stays_in_recovery
    return () if is_current or recovers_backup or is_down or would_misconfigure_primary else (WriteConf(conf),)


def _may_need_other_password(view: View, conf: ServerConfig) -> bool:
    """Returns whether this standby may fail to stream because its upstream now accepts only the other of two passwords.

    While the replication password is being changed, each write of the configuration finds out which of the two works. That
    is slow, so it is not done during an election.
    """
    has_leader = was_read(view) and view.cluster.leader is not None
    return view.host.two_passwords and conf.standby and has_leader and view.server.replication_state != "streaming"


def leader_routine(view: ReadView) -> Plan:
    """Returns the plan of a leader with a running primary, which repairs keys, keeps slots, and publishes its position."""
    sync_step = next_step.choose(view)
    report_effects, memory = report_as_leader(view, callbacks.PRIMARY)
    sync_write = () if sync_step.write is None else (sync_step.write,)
    checkpoint = (RequestCheckpoint(view.server.timeline),) if first_checkpoint.is_due(view) else ()
    effects = (
        *set_fence(view, armed=not view.settings.pause),
        *repair_records(view),
        *close_fulfilled_request(view),
        *write_failsafe_key(view),
        *sync_write,
        *write_conf(view, replace(upstreams.primary_conf(view), sync_names=sync_step.names), again=sync_step.rewrite),
        *next_step.nudge_standbys(view),
        *update_slots(view, leading=True),
        *write_history(view),
        *report_effects,
        *checkpoint,
    )
    return _with_leader_timing(view, Plan(effects, memory, reason=sync_step.reason, alarm=sync_step.alarm), sync_step)


def _with_leader_timing(view: ReadView, plan: Plan, sync_step: next_step.SyncStep) -> Plan:
    """Returns the leader's plan with the time of its next cycle, and with what else starts a cycle earlier.

    Commits wait for a synchronous standby that is lost, so the leader must notice that within WATCH_EVERY seconds. While no
    change is expected, probes of the server are enough for that. Otherwise whole cycles run at least as often.
    """
    synchronous = view.settings.synchronous
    # A change is expected if a standby is about to connect, if synchronous replication has a further step to take, now
    # (`pending`) or after some time (`awaits`), or if the first checkpoint after a promotion has not ended.
    expects_standby = (synchronous and sync_candidates.expected(view)) or view.recall(OwnEvents).is_measuring_commit_wait
    expects_change = sync_step.pending or sync_step.awaits or expects_standby or first_checkpoint.is_outstanding(view)
    probes_suffice = synchronous and not expects_change and writes_only_positions(plan.effects)
    wake_in = _leader_cycle_delay(
        sync_step, expects_standby=bool(expects_standby), watches_by_cycles=synchronous and not probes_suffice
    )
    return replace(plan, wake_in=wake_in, wake_on_members=synchronous, watch_server=probes_suffice)


def _leader_cycle_delay(sync_step: next_step.SyncStep, *, expects_standby: bool, watches_by_cycles: bool) -> float | None:
    """Returns the seconds until the leader's next cycle, or None if `loop_wait` is soon enough."""
    if sync_step.pending:
        return next_step.SOON
    if expects_standby:
        return _CYCLE_DELAY_UNTIL_STANDBY_CONNECTS
    return WATCH_EVERY if watches_by_cycles else None


def report_as_leader(view: ReadView, role: str) -> tuple[Effects, Memory]:
    """Returns the last effects of a leader's cycle, and the memory after them.

    They write `/status` and the member key, run a new agent's first callback, add to the event history, and remove data
    that a clone has replaced.
    """
    status = member_key.status(view)
    status_write = () if status == view.cluster.status else (WriteStatus(status),)
    memory = view.memory.put(wanted_slots.retained(view))
    event_writes, memory = event_history.update(view, memory)
    effects = (
        *status_write,
        *publish_member(view),
        *callbacks.on_agent_start(view, role),
        *event_writes,
        *remove_replaced_data(view),
    )
    return effects, memory


def remove_replaced_data(view: View) -> Effects:
    """Removes the data that a clone has replaced, once `irreversible` has no objection."""
    removal = RemoveReplacedData()
    return (removal,) if view.server.replaced_data and irreversible.why_keep_replaced_data(view) is None else ()


def writes_only_positions(effects: tuple[Request[Answer], ...]) -> bool:
    """Returns whether these effects write nothing but WAL positions.

    After such a cycle it is enough to probe the server each second until the next one is due.
    """
    return all(isinstance(effect, WriteStatus | PublishMember) for effect in effects)


def is_server_unchanged(view: View, server: ServerState) -> bool:
    """Returns whether a cycle with this state of the server would do no more than the last cycle.

    `view` is the view of the last cycle, with the memory that it left.
    """
    if (
        not was_read(view)
        or slow.suspected(view, server)
        or _state_without_positions(server) != _state_without_positions(view.server)
    ):
        return False
    sync_step = next_step.choose(replace(view, server=server))
    return sync_step.write is None and not sync_step.pending


def _state_without_positions(server: ServerState) -> tuple[object, ...]:
    """Returns all of the server's state that a leader acts upon, except the WAL positions."""
    senders = {(sender.pid, sender.application_name, sender.client_addr, sender.state) for sender in server.senders}
    return (
        server.phase,
        server.postmaster,
        server.timeline,
        server.checkpoint_timeline,
        server.sync_names,
        server.synchronous_commit,
        server.local_commits,
        server.pending_restart,
        senders,
    )


def write_failsafe_key(view: ReadView) -> Effects:
    """Writes `/failsafe` if failsafe mode is on and the list of members has changed.

    A new leader writes it once even if it is correct. Before that, `/status` must say for how long this leader asks for
    promises. The proof in `lease.failsafe` needs both.
    """
    if not view.settings.failsafe_mode:
        return ()
    status = view.cluster.status._replace(failsafe_ttl=view.settings.ttl)
    status_write = () if status == view.cluster.status else (WriteStatus(status),)
    topology = failsafe.topology_to_write(view)
    if view.recall(Topology).stored == view.cluster.failsafe == topology:
        return status_write
    return (*status_write, WriteFailsafe(topology, view.cluster.revision("failsafe")))


def update_slots(view: ReadView, *, leading: bool) -> Effects:
    """Creates, advances and drops the server's replication slots, as the members and the settings require."""
    writes_wait = not leading and not membership.is_leading(view.cluster.leader_member)
    physical = slot_changes.plan(view, leading=leading, writes_wait=writes_wait)
    return slot_effects(physical, logical_slots.plan(view, upstreams.leader_upstream(view)))


def slot_effects(physical: SlotPlan, logical: LogicalPlan) -> Effects:
    """Returns the effects for both plans. The cycle changes physical slots itself, and a task changes logical ones."""
    effects: list[Request[Answer]] = []
    if physical != SlotPlan():
        effects.append(SetSlots(physical))
    if logical != LogicalPlan():
        effects.append(KeepLogicalSlots(logical))
    return tuple(effects)


def write_history(view: ReadView) -> Effects:
    """Records the primary's timeline in `/history`, so that a member that missed the promotion does not reuse its number.

    Before its promotion the member has *claimed* a timeline's number in `/promotion` (`timeline_claim`). PostgreSQL skips
    the numbers that it finds in the archive, so it may have opened a higher one, and then the claim is raised too.
    `/history` alone would not protect the number: if this cluster becomes a standby cluster, it takes on the remote
    primary's history, and a later promotion could use the number again.
    """
    stored_history = view.cluster.history
    timeline = view.server.timeline
    server_history = view.server.history
    if not timeline or timeline == 1:  # the first timeline has no history
        return ()
    is_current = stored_history.timeline == timeline and (
        server_history is None or timelines.agree(server_history, stored_history.timeline_history)
    )
    if is_current:
        return ()
    claimed_timeline = view.cluster.timeline_claim.timeline  # 0 if none was ever claimed
    numbers_were_skipped = 0 < claimed_timeline < timeline
    history_write = WriteHistory(timeline, stored_history, view.settings.max_timelines_history)
    if numbers_were_skipped:
        return (ClaimTimeline(TimelineClaim(timeline, view.me), view.cluster.revision("promotion")), history_write)
    return (history_write,)


def repair_records(view: ReadView) -> Effects:
    """Writes the cluster's identifier and its settings into the DCS if they are missing."""
    identifier = view.server.system_identifier
    document = remote_primary.initial_config(view)
    effects: list[Request[Answer]] = []
    if view.cluster.known_identifier is None and identifier:
        effects.append(WriteInitialize(identifier, view.cluster.revision("initialize")))
    if view.cluster.config is None and document is not None:
        effects.append(WriteConfig(document, view.cluster.revision("config")))
    return tuple(effects)


def restore_settings(view: ReadView) -> Plan:
    """Writes the newer copy of the settings into the DCS, before the server starts with those of the DCS."""
    document = kept_settings.newer_settings(view) or {}
    return Plan((WriteConfig(document, view.cluster.revision("config")),), view.memory, wake_in=0.0)


def close_fulfilled_request(view: ReadView) -> Effects:
    """Closes a request that is fulfilled now that this member is the leader, and notes if it named another candidate."""
    request = view.cluster.failover_request
    if request is None or not failover_requests.is_fulfilled(view):
        return ()
    names_another = request.candidate not in (None, view.me)
    return failover_requests.close(view, f"{view.me} took over, not {request.candidate}" if names_another else "")


def close_replaced_request(view: ReadView) -> Effects:
    """Closes an open request that another member should take over, in the cycle in which this one acquires the lock.

    Otherwise this member would hand over to that candidate later, and one request would cause two outages.
    """
    request = view.cluster.failover_request
    if request is None or not leadership_facts.asked_to_hand_over(view):
        return ()
    reason = f"{view.me} took over, not {request.candidate}" if request.candidate else f"no member took over but {view.me}"
    return failover_requests.close(view, reason)


def standby_routine(view: ReadView) -> Plan:
    """Returns the plan of a standby, which disarms the fence, sets the upstream, and keeps slots for the other members."""
    no_release_request = ReleaseRequest()  # a standby that keeps running no longer asks to be removed from `/sync`
    memory = view.memory.put(no_release_request)
    view = replace(view, memory=memory)
    if view.server.phase is Phase.PRIMARY:
        return Plan(publish_member(view), memory)
    effects: list[Request[Answer]] = []
    has_leader = view.cluster.leader is not None
    if view.server.phase in (Phase.STANDBY, Phase.DOWN):
        # In the other phases the fence is left as it is: a server that starts, stops or hangs may still be a primary.
        effects += set_fence(view, armed=False)
    if vote.must_detach(view):
        effects += remove_upstream(view)
    elif has_leader or memory.conf is not None:
        # Without a leader a new agent knows no upstream, so the server keeps the one that it has.
        effects += write_conf(view, reset_guard.standby_conf(view))
    if has_leader:
        # Nothing may delay an election, so missing slots are created after it.
        effects += update_slots(view, leading=False)
        effects += remove_replaced_data(view)
    effects += publish_member(view)
    if view.server.phase is Phase.STANDBY:
        effects += callbacks.on_agent_start(view, callbacks.REPLICA)
    return Plan(tuple(effects), memory)


def remove_upstream(view: View) -> Effects:
    """Removes the upstream from this standby's configuration, so that it stops streaming.

    The startup process stops the WAL receiver, but not while replay waits for a query. So such queries are ended.
    """
    end_blockers = (EndReplayBlockers(),) if view.server.replay_blockers and not view.server.detached else ()
    return (*write_conf(view, replace(upstreams.standby_conf(view), upstream=None)), *end_blockers)


def publish_only(view: View) -> Plan:
    """Returns a plan that updates the member key, and leaves the server alone."""
    return Plan(publish_member(view), view.memory)


def extend_plan(plan: Plan, *effects: Request[Answer], **changes: object) -> Plan:
    """Returns the plan with further effects after its own, and with the given fields replaced."""
    return replace(plan, effects=(*plan.effects, *effects), **changes)  # type: ignore[arg-type]


def election_revisions(view: ReadView) -> dict[str, Revision]:
    """Returns the revisions of the keys that an election rests on. The lock is acquired only if none has changed."""
    return {key: view.cluster.revision(key) for key in ("sync", "failover", "config", "initialize", "failsafe")}
