"""Records in the event history why an agent does not start, since it has no API that the verdict could ask."""

import os
from collections.abc import Mapping
from contextlib import closing, suppress
from datetime import UTC, datetime
from functools import partial

from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.tasks import Task
from pgctl.agent.system import data_dir_lock
from pgctl.config import local
from pgctl.dcs import factory
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.ha.types.view import View
from pgctl.model.event_history import events
from pgctl.model.event_history.events import Event, EventKind
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses
from pgctl.primitives import net, quoting
from pgctl.primitives.clock import Clock, SystemClock
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.units import Seconds

_CALL_WITHIN = Seconds(2.0)
_COUNTS_AS_STARTED_AFTER = 10.0
"""Seconds after which an agent has started. It may refuse as late as in its first cycles."""


def record(error: PgctlError, path: str | None, environment: Mapping[str, str]) -> None:
    """Records the error, if enough of the configuration can be read to find the cluster.

    It records nothing while the member's agent runs: then somebody has started a second one.
    """
    with suppress(PgctlError):
        configuration = local.read(path, environment, only_for_dcs=True)
        clock = SystemClock()
        clean = partial(quoting.clean, secrets=tuple(configuration.secrets.values()))
        failure = PgctlError(clean(str(error)), hint=clean(error.hint)).with_hint
        with closing(factory.open_store(configuration.store, clock)) as opened:
            store = ClusterStore(opened, configuration.agent.scope)
            cluster = store.read(budget=_CALL_WITHIN)
            if not _has_agent(cluster, configuration.agent.name, configuration.postgres.data_dir):
                _record_start_outcome(store, cluster, clock, configuration.agent.name, failure)


def _has_agent(cluster: Cluster, name: str, data_dir: str) -> bool:
    """Returns whether another process is the member's agent. Its key alone outlives an agent, and proves nothing."""
    if data_dir and data_dir_lock.agent_pid(data_dir) not in (0, os.getpid()):
        return True
    member = cluster.member(name)
    api = addresses.host_port(member.api_url or "") if member is not None else None
    return api is not None and net.accepts(*api, _CALL_WITHIN)


def task(services: SharedServices) -> Task:
    """Returns the task that records the end of a refusal."""

    def is_on_record(view: View) -> bool:
        return view.cluster is not None and events.agent_start_failure(view.cluster.event_history, view.me) is not None

    def end_refusal() -> None:
        if (cluster := services.published_state.last_cluster) is not None:
            _record_start_outcome(services.store, cluster, services.clock, services.name, "")

    return Task("end of refusal", end_refusal, _COUNTS_AS_STARTED_AFTER, is_on_record, delay=_COUNTS_AS_STARTED_AFTER)


def _record_start_outcome(store: ClusterStore, cluster: Cluster, clock: Clock, member: str, failure: str) -> None:
    """Writes only news, and keeps one refusal of each member, because systemd starts a failing agent every second."""
    event_history = cluster.event_history
    last = events.agent_start_failure(event_history, member)
    if not event_history.known or failure == (last.failed if last else ""):
        return
    kept = (
        event for event in event_history.events if not failure or (event.what, event.member) != (EventKind.AGENT, member)
    )
    at = datetime.fromtimestamp(clock.wall(), UTC).isoformat(timespec="milliseconds")
    written = events.trimmed([*kept, Event(at, EventKind.AGENT, member, failed=failure)])
    store.write_event_history(event_history._replace(events=written), expect=cluster.revision("events"), budget=_CALL_WITHIN)
