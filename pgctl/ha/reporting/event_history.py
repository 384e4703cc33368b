"""This module works out which events the event history lacks. The leader writes them.

There are exceptions: an agent records its own refusal to start, and its primary's stop as it ends. Whoever changes the
settings records that change.

`model.event_history.events` says what the event history guarantees. The leader writes it last, after everything that a
client or member waits for. Members report in their own keys what the leader cannot see, such as a reinitialization
(`own_events`). Only the member that stopped the primary knows when writes ended. Until it reports that, the event has the
bounds that the next leader saw (`downtime`).

Besides its events, the event history stores `reported`: the leader, timeline, pause, settings and members that it already
covers. Each difference between `reported` and the present state is a missing event.

In an event, `source` is the former leader, `target` the new one, and `refused` the write downtime as a range of seconds.
"""

from collections.abc import Container, Iterator, Mapping
from typing import NamedTuple

from pgctl.ha.reporting import downtime, own_events
from pgctl.ha.reporting.own_events import OwnEvents
from pgctl.ha.types.derived import derived
from pgctl.ha.types.effects import WriteEventHistory
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import ReadView, View
from pgctl.model.event_history import completion, retention
from pgctl.model.event_history.events import (
    LEADER_CHANGES,
    Event,
    EventHistory,
    EventKind,
    Reported,
)
from pgctl.model.server.server_state import Phase
from pgctl.model.stored import membership, settings_events
from pgctl.model.stored.cluster import Cluster

digest = derived(settings_events.digest)
"""Returns the digest of a settings document, which is all that the event history stores of it."""


_EventKey = tuple[str, str, str]
"""An event is identified by its member, its time and its kind."""


class RecordedConfig(NamedTuple):
    """Remembers the settings that the event history last recorded, to name those that change."""

    document: Mapping[str, object] | None = None
    """The settings whose digest the event history has, if this agent has seen them."""
    latest: Mapping[str, object] | None = None
    """The settings of the last cycle. They are the recorded ones if that cycle's write was applied."""


def update(view: ReadView, memory: Memory) -> tuple[tuple[WriteEventHistory, ...], Memory]:
    """Returns the write that brings the event history up to date, if one is needed, and the updated memory."""
    cluster = view.cluster
    if not view.server.timeline:
        return (), memory  # without its timeline the leader cannot tell whether a promotion is missing
    if view.server.is_read_only_subscriber:
        return (), memory  # a live upgrade has not moved the cluster before this server is opened to clients
    settings_digest = digest(cluster.config)
    memory = memory.put(RecordedConfig(_recorded_settings(view, cluster), cluster.config))
    new_history = with_missing_events(view, cluster, settings_digest)
    if new_history == cluster.event_history:
        return (), memory
    # The addresses need no write of their own, because a member has an event whenever it gets a new one.
    reported = new_history.reported._replace(addresses=membership.server_addresses(cluster))
    return (WriteEventHistory(new_history._replace(reported=reported), cluster.revision("events")),), memory


def with_missing_events(view: View, cluster: Cluster, settings_digest: str) -> EventHistory:
    """Returns the event history with all events that it lacks. `settings_digest` is that of the present settings."""
    stored_events = cluster.event_history.events
    merged_events = (*_with_final_standby_waits(view, stored_events), *_missing_events(view, cluster, settings_digest))
    # Sorted by time: a member that was partitioned reports its earlier promotion only when it is back.
    all_events = tuple(sorted(merged_events, key=lambda event: event.at))
    if all_events != stored_events:
        all_events = completion.with_former_primary_reports(all_events, cluster.history.skipped)
    # `/history` may come later than the events.
    all_events = tuple(completion.with_clean_handovers(all_events, cluster.history))
    if all_events != stored_events:  # the reports may have made the events equal to the stored ones again
        all_events = retention.trimmed(retention.folded(all_events))
    return EventHistory(all_events, _present_state(view, cluster, settings_digest), known=True)


def _missing_events(view: View, cluster: Cluster, settings_digest: str) -> list[Event]:
    """Returns the events that the event history lacks, in no order of time."""
    missing = _leadership_events(view, cluster)
    history_begins_now = any(event.what == EventKind.RECORDED for event in missing)
    if not history_begins_now:  # otherwise it is unknown when the cluster was paused, configured or joined
        missing += _pause_events(view, cluster)
        missing += _settings_events(view, cluster, settings_digest)
        missing += _membership_events(view, cluster)
    return missing + _events_from_member_keys(view, cluster)


def _present_state(view: View, cluster: Cluster, settings_digest: str) -> Reported:
    """Returns the state that the event history covers once it has all missing events."""
    stored = cluster.event_history
    last_event_times = {
        name: recent_events[-1].at if recent_events else stored.reported.members.get(name, "")
        for name, recent_events in _all_member_events(view, cluster)
    }
    return Reported(
        leader=view.me,
        timeline=view.server.timeline or 0,
        pause=view.settings.pause,
        config=settings_digest,
        members=last_event_times,
        unit=view.host.unit,
        addresses=stored.reported.addresses,
    )


def _all_member_events(view: View, cluster: Cluster) -> Iterator[tuple[str, tuple[Event, ...]]]:
    """Yields each member's name and recent events. This member's come from memory, as its key may be behind."""
    yield view.me, view.recall(OwnEvents).recent_events
    for member in cluster.members:
        if member.name != view.me:
            yield member.name, member.recent_events


def _leader_or_timeline_changed(view: View, cluster: Cluster) -> bool:
    """Returns whether this leader or its timeline differs from what the event history last recorded."""
    reported = cluster.event_history.reported
    return not cluster.event_history.known or (reported.leader, reported.timeline) != (view.me, view.server.timeline)


def _unrecorded_own_promotions(view: View, recorded: Container[_EventKey]) -> list[Event]:
    """Returns the events that made this member the leader on its timeline: a bootstrap first, and then the newest first.

    Events in the event history are left out: a standby cluster may return to a timeline on which this member was the leader
    before.
    """
    on_this_timeline = (
        event for event in reversed(view.recall(OwnEvents).recent_events) if event.timeline == view.server.timeline
    )
    unrecorded = [
        event
        for event in on_this_timeline
        if event.what in LEADER_CHANGES and (view.me, event.at, event.what) not in recorded
    ]
    return sorted((event for event in unrecorded if not event.failed), key=lambda event: event.what != EventKind.BOOTSTRAP)


def _recorded_keys(cluster: Cluster) -> set[_EventKey]:
    """Returns the keys of the events that the event history already has."""
    return {(event.member, event.at, event.what) for event in cluster.event_history.events}


def _leadership_events(view: View, cluster: Cluster) -> list[Event]:
    """Returns the events of how this member became the leader, and how others did since the last write of the history.

    For this member the best source is its own event of the promotion. Without one, the event is inferred from the state.
    """
    if not _leader_or_timeline_changed(view, cluster):
        return []
    promotions = _unrecorded_own_promotions(view, _recorded_keys(cluster))
    if not cluster.event_history.known:
        return [_first_event(view, promotions)]
    timeline = view.server.timeline or 0
    # `/history` supplies the promotions to earlier timelines. In maintenance mode it also supplies that to the present
    # one, because the agent may have taken over a running primary that Patroni promoted long ago.
    took_over_running_primary = view.settings.pause and not promotions
    last_missed_timeline = timeline if took_over_running_primary else timeline - 1
    missed = _missed_leader_changes(cluster, last_missed_timeline)
    includes_own_promotion = bool(missed) and (missed[-1].timeline, missed[-1].target) == (timeline, view.me)
    if includes_own_promotion:
        return missed
    if promotions:
        return [*missed, promotions[0]]
    return [*missed, _timeline_change_event(view, cluster) or _noticed_leader_change(view, cluster)]


def _first_event(view: View, promotions: list[Event]) -> Event:
    """Returns the event that begins a new event history. That is the bootstrap, if this member has just made it."""
    if promotions and promotions[0].what == EventKind.BOOTSTRAP:
        return promotions[0]
    timeline = view.server.timeline or 0
    why = "the event history begins here"
    return Event(own_events.event_time(view), EventKind.RECORDED, view.me, target=view.me, timeline=timeline, why=why)


def _missed_leader_changes(cluster: Cluster, last_timeline: int) -> list[Event]:
    """Returns an event for each promotion up to `last_timeline` that `/history` lists, and the event history lacks."""
    # A standby cluster goes back to its remote's timeline after one of its own, which is in the event history already.
    recorded_timelines = {event.timeline for event in cluster.event_history.events if event.what in LEADER_CHANGES}
    why = "according to the timeline history"
    missed: list[Event] = []
    for line in cluster.history.lines:
        new_timeline = line.timeline + 1
        is_in_gap = cluster.event_history.reported.timeline < new_timeline <= last_timeline
        if line.timestamp and line.leader and is_in_gap and new_timeline not in recorded_timelines:
            missed.append(
                Event(line.timestamp, EventKind.LEAD, line.leader, target=line.leader, timeline=new_timeline, why=why)
            )
    return missed


def _timeline_change_event(view: View, cluster: Cluster) -> Event | None:
    """Returns an event if this member has stayed the leader, and has reached another timeline without a promotion."""
    if cluster.event_history.reported.leader != view.me:
        return None
    if view.server.phase is Phase.STANDBY:
        why = "as the remote primary has moved to it"
    elif cluster.upgrade.new == view.server.system_identifier:  # the server runs on the data that an upgrade has made
        why = f"as PostgreSQL {cluster.upgrade.to} continues from there"
    else:
        return None
    return Event(own_events.event_time(view), EventKind.TIMELINE, view.me, timeline=view.server.timeline or 0, why=why)


def _noticed_leader_change(view: View, cluster: Cluster) -> Event:
    """Returns the event of a change of leader or a promotion for which this member has no event of its own."""
    reported = cluster.event_history.reported
    timeline = view.server.timeline or 0
    is_standby_leader = view.server.phase is Phase.STANDBY  # no member opened the remote's timeline here
    if reported.timeline == timeline or is_standby_leader:
        kind = EventKind.LEAD
    elif reported.leader == view.me:
        kind = EventKind.PROMOTION
    else:
        kind = EventKind.FAILOVER
    return Event(
        at=own_events.event_time(view, downtime.server_seen_at(view)),
        what=kind,
        member=view.me,
        source=reported.leader,
        target=view.me,
        timeline=timeline,
        noticed=True,
        standby_cluster=is_standby_leader,
    )


def _recorded_settings(view: View, cluster: Cluster) -> Mapping[str, object] | None:
    """Returns the settings that the event history knows, if this agent has seen them."""
    remembered = view.recall(RecordedConfig)
    documents = (cluster.config, remembered.document, remembered.latest)
    return next((document for document in documents if digest(document) == cluster.event_history.reported.config), None)


def _settings_author(view: View, cluster: Cluster) -> str:
    """Names this agent if one of its rules wrote the present settings. Other authors record their own events."""
    written = view.recall(OwnEvents).written_settings
    return f"the agent of {view.me}" if written is not None and written == cluster.config else ""


def _pause_events(view: View, cluster: Cluster) -> list[Event]:
    """Returns an event if maintenance mode has begun or ended."""
    if view.settings.pause == cluster.event_history.reported.pause:
        return []
    what = EventKind.PAUSE if view.settings.pause else EventKind.RESUME
    return [Event(own_events.event_time(view), what)]


def _settings_events(view: View, cluster: Cluster, settings_digest: str) -> list[Event]:
    """Returns an event if the settings have changed. It names them if this agent has seen the former settings."""
    if not cluster.event_history.known or settings_digest == cluster.event_history.reported.config:
        return []
    former_settings = _recorded_settings(view, cluster)
    names = "" if former_settings is None else settings_events.changed_names(former_settings, cluster.config or {})
    return [Event(own_events.event_time(view), EventKind.SETTINGS, by=_settings_author(view, cluster), why=names)]


def _membership_events(view: View, cluster: Cluster) -> list[Event]:
    """Returns an event for each member that has joined or gone."""
    present = {view.me, *(member.name for member in cluster.members)}
    recorded = cluster.event_history.reported.members.keys()
    joined = [Event(own_events.event_time(view), EventKind.JOINED, name) for name in sorted(present - recorded)]
    return joined + [Event(own_events.event_time(view), EventKind.GONE, name) for name in sorted(recorded - present)]


def _events_from_member_keys(view: View, cluster: Cluster) -> list[Event]:
    """Returns the members' own events that the history lacks, except those that `_leadership_events` covers."""
    stored = cluster.event_history
    recorded = _recorded_keys(cluster)
    own_promotions = _unrecorded_own_promotions(view, recorded) if _leader_or_timeline_changed(view, cluster) else []
    missing: list[Event] = []
    for name, recent in _all_member_events(view, cluster):
        times = [event.at for event in recent]
        last_reported_at = stored.reported.members.get(name)
        # The events after the last one that the history covers are new. If the member no longer lists that one, all may be.
        unreported = recent[times.index(last_reported_at) + 1 :] if last_reported_at in times else recent
        unrecorded = [event for event in unreported if (name, event.at, event.what) not in recorded]
        missing += [event for event in unrecorded if event not in own_promotions]
    return missing


def _with_final_standby_waits(view: View, stored_events: tuple[Event, ...]) -> Iterator[Event]:
    """Yields the stored events, with this member's latest measurement of how long commits waited for standbys.

    An event may have been stored while commits were still waiting, and then has only a lower bound in `waited`.
    """
    own_by_key = {(event.member, event.at, event.what): event for event in view.recall(OwnEvents).recent_events}
    for event in stored_events:
        own_version = own_by_key.get((event.member, event.at, event.what), event)
        has_new_measurement = event.waited is not None and own_version.waited != event.waited
        yield own_version if has_new_measurement else event
