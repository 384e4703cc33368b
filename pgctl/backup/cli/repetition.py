"""Notices that `pgctl recover` would repeat the cluster's last recovery, and so lose what was written since that one.

A repetition is never "already so": clients have written since, and the user may want exactly that undone, as in a test
cluster that is reset each night. But soon after the first recovery it is more likely the retry of a command whose end was
not seen. So it is always announced, and for an hour it needs an answer to the question.

Known weakness: this rests on events, so a recovery that the event history has lost or dropped is not noticed.
"""

from datetime import UTC, datetime

from pgctl.cli.output import times
from pgctl.model.event_history import leader_change
from pgctl.model.event_history.events import LEADER_CHANGES, Event, EventKind
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.primitives.errors import RequestRefused
from pgctl.primitives.units import Wall, show_duration

_RETRY_WITHIN_S = 3600.0
"""For so many seconds after a recovery, the same one with --force or --yes is taken for a retry."""
_RECOVERY_OF_LEADER = "lead.82"
"""The rule by which a cluster's only member recovers. No promotion follows it."""
_PROMOTIONS = (EventKind.FAILOVER, EventKind.SWITCHOVER, EventKind.PROMOTION)


def check(cluster: Cluster, to: datetime, now: Wall, *, is_asked: bool) -> tuple[str, ...]:
    """Returns a warning for the announcement if the cluster's last recovery had the target `to`.

    Raises RequestRefused if that recovery is recent, unless the user `is_asked` for consent.
    """
    recoveries = (event for event in cluster.known_events if _has_recovered_cluster(event, cluster))
    last = max(recoveries, key=leader_change.time_of, default=None)
    if last is None or not _has_target(last, to):
        return ()
    ended = Wall(leader_change.time_of(last).timestamp())
    age_s = max(0.0, now - ended)
    when = f"at {times.to_text(times.local_time(ended))} ({show_duration(age_s)} ago)"
    fact = f"{cluster.scope} was already recovered to {times.to_exact_text(to)}, {when}"
    if age_s < _RETRY_WITHIN_S and not is_asked:
        raise RequestRefused(
            f"{fact}, so nothing was changed",
            detail="a second recovery would lose everything that was written since the first one",
            hint=f"`pgctl status {cluster.scope}` shows how the cluster stands. To recover it again within an hour, "
            "leave out --force and --yes, and answer the question.",
        )
    return (f"{fact}. A second recovery loses everything that was written since the first one",)


def _has_recovered_cluster(event: Event, cluster: Cluster) -> bool:
    """Returns whether the event shows a recovery from which the whole cluster continues, unlike one with --only."""
    if event.failed:
        return False
    if event.what != EventKind.RECOVER:
        return event.what in LEADER_CHANGES and bool(event.restored_to)
    if event.rule == _RECOVERY_OF_LEADER:
        return True
    # A promotion has its event only when it has ended, which takes seconds. Until then the new leader's own recovery stands
    # for it, unless the member has given those data up: that event has `restored_to` too.
    later = (each for each in cluster.known_events if each.member == event.member and each.at > event.at)
    is_superseded = any(not each.failed and (each.restored_to or each.what in _PROMOTIONS) for each in later)
    return event.member == cluster.leader_name and not is_superseded


def _has_target(event: Event, to: datetime) -> bool:
    if event.what == EventKind.RECOVER:  # it has the target only in its reason
        return to.astimezone(UTC).isoformat() in event.why
    restored_to, _ = json_values.timestamp(event.restored_to)
    return restored_to == to
