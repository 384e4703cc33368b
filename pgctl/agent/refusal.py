"""Records in the event history why an agent refuses to start, and later that it has started again.

Such an agent has no REST API to ask, so the event history is the only place where `pgctl` can find the reason.
"""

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
from pgctl.model.event_history import events, retention
from pgctl.model.event_history.events import Event, EventKind
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses
from pgctl.primitives import net, quoting
from pgctl.primitives.clock import Clock, SystemClock
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.units import Seconds

_CALL_WITHIN = Seconds(2.0)
_COUNTS_AS_STARTED_AFTER = 10.0
"""An agent counts as started after this many seconds, because it may still refuse in its first cycles."""


def record(error: PgctlError, path: str | None, environment: Mapping[str, str]) -> None:
    """Records the error, if enough of the configuration can be read to find the cluster.

    It records nothing while the member's agent runs: then somebody has started a second one.
    """
    with suppress(PgctlError):
        configuration = local.read(path, environment, only_for_dcs=True)
        clock = SystemClock()
        without_secrets = partial(quoting.clean, secrets=tuple(configuration.secrets.values()))
        failure = PgctlError(without_secrets(str(error)), hint=without_secrets(error.hint)).with_hint
        with closing(factory.open_store(configuration.store, clock)) as connection:
            store = ClusterStore(connection, configuration.agent.scope)
            cluster = store.read(budget=_CALL_WITHIN)
            if not _has_other_agent(cluster, configuration.agent.name, configuration.postgres.data_dir):
                _record_start_outcome(store, cluster, clock, configuration.agent.name, failure)


def _has_other_agent(cluster: Cluster, name: str, data_dir: str) -> bool:
    """Returns whether another process is the member's agent.

    Such an agent has locked the data directory, or listens at the member's REST address. The member's key alone proves
    nothing, because it outlives an agent.
    """
    if data_dir and data_dir_lock.agent_pid(data_dir) not in (0, os.getpid()):  # 0 stands for no agent
        return True
    member = cluster.member(name)
    api_address = addresses.host_port(member.api_url or "") if member is not None else None
    return api_address is not None and net.accepts_connection(*api_address, _CALL_WITHIN)


def task(services: SharedServices) -> Task:
    """Returns the task that records a successful start, if the event history shows that this member's last start failed."""

    def has_last_start_failed(view: View) -> bool:
        return view.cluster is not None and events.agent_start_failure(view.cluster.event_history, view.me) is not None

    def record_successful_start() -> None:
        if (cluster := services.published_state.last_cluster) is not None:
            _record_start_outcome(services.store, cluster, services.clock, services.name, failure="")

    return Task(
        "end of refusal",
        record_successful_start,
        every=_COUNTS_AS_STARTED_AFTER,
        condition=has_last_start_failed,
        delay=_COUNTS_AS_STARTED_AFTER,
    )


def _record_start_outcome(store: ClusterStore, cluster: Cluster, clock: Clock, member: str, failure: str) -> None:
    """Appends the event of an agent's start, unless it repeats the last one. `failure` is empty for a successful start.

    A failure replaces the member's earlier events of that kind, because systemd starts a failing agent every second, and
    the repetitions would push all other events out of the history.
    """
    event_history = cluster.event_history
    last_failure = events.agent_start_failure(event_history, member)
    recorded_failure = last_failure.failed if last_failure else ""
    if not event_history.known or failure == recorded_failure:
        return
    earlier_events = list(event_history.events)
    if failure:
        earlier_events = [event for event in earlier_events if (event.what, event.member) != (EventKind.AGENT, member)]
    now = datetime.fromtimestamp(clock.wall(), UTC).isoformat(timespec="milliseconds")
    new_events = retention.trimmed([*earlier_events, Event(now, EventKind.AGENT, member, failed=failure)])
    store.write_event_history(
        event_history._replace(events=new_events), expect=cluster.revision("events"), budget=_CALL_WITHIN
    )
