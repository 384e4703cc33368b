"""How long a leader waits for its own server before another may lead, and when it has crashed too often. Pure.

A crashed primary that comes back in place loses nothing, and others can only take over what they have received. So it is
started at once, and others get the lead when that has not helped:

* it failed to start MAX_STARTS times, or crashed CRASHES times within SPAN: another try would not help;
* it is not up within `primary_start_timeout` (0: do not even try);
* with synchronous replication nothing is lost by a failover, so there it has QUICK seconds at most;
* the same limit holds for a copy that is not consistent yet, as after the promotion of a standby cluster whose leader was
  just rewound;
* its data was replaced by an older copy, such as a snapshot of its host, and another member has more of its WAL.

In each case the leader goes on waiting if no other member can take over.

A promotion has the same time, but never less than QUICK seconds. It may have much to replay, and a server that is stopped
begins that again; so it is given up only for a member that could take writes at once.
"""

from pgctl.ha.replication import own_data, remote_primary
from pgctl.ha.types.jobs import Owns, Promote, StartPrimary
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import View
from pgctl.model.server import Phase
from pgctl.model.settings import Settings
from pgctl.units import show_seconds

MAX_STARTS = 3
CRASHES, SPAN = 3, 300.0
QUICK = 10.0
DEFAULT = Settings().primary_start_timeout
"""For a promotion where `primary_start_timeout` is 0, which gives a crashed primary no time at all."""
OTHERS_FIRST = 10.0
"""Seconds that others have to take the lead that this member gave up, before it may take it again."""
AWAY = (Phase.DOWN, Phase.STARTING)


def update(view: View, memory: Memory) -> Memory:
    """The memory with the news of this look at the server: since when it is down, and when it crashed.

    Only for the leader. A server that a job has stopped did not crash. No time runs in a pause, or before the first
    promotion.
    """
    leading = view.lease.held or view.leads
    if not leading or view.settings.pause:
        return memory._replace(primary_up=False, server_down_since=None, crashes=(), giving_way=False)
    phase = view.server.phase
    unpromoted = phase is Phase.STANDBY and remote_primary.section(view) is None
    if phase not in AWAY and not unpromoted:
        up = phase is Phase.PRIMARY or (memory.primary_up and phase in (Phase.HUNG, Phase.STOPPING))
        return memory._replace(
            primary_up=up, server_down_since=None, giving_way=memory.giving_way and phase is not Phase.PRIMARY
        )
    job = view.job
    deliberate = job is not None and job.owns is not Owns.NOTHING and not isinstance(job.job, StartPrimary | Promote)
    crashes = tuple(at for at in memory.crashes if view.now - at <= SPAN)
    if memory.primary_up and not deliberate and not unpromoted:
        crashes = (*crashes, view.now)
    away = memory.server_down_since if memory.server_down_since is not None else view.now
    return memory._replace(primary_up=False, server_down_since=away, crashes=crashes)


def allowance(view: View) -> float:
    """Seconds that the server has to come up."""
    limit = view.settings.primary_start_timeout
    if view.server.phase is Phase.STANDBY:
        return max(QUICK, limit or DEFAULT)
    control = view.server.control
    copied = view.server.standby_signal and control is not None and control.incomplete
    return min(limit, QUICK) if view.settings.synchronous or copied else limit


def overdue(view: View) -> bool:
    """Whether the server should be up by now."""
    since = view.memory.server_down_since
    return since is not None and view.now - since >= allowance(view)


def promotion_overdue(view: View) -> bool:
    """Whether this member leads, and its server should have been promoted by now, or cannot be."""
    leads_standby = view.server.phase is Phase.STANDBY and view.memory.server_down_since is not None
    return leads_standby and (overdue(view) or view.memory.start_failures >= MAX_STARTS)


def lets_others_lead(view: View) -> bool:
    """Whether this member has just given up the lead. Others see the tag nofailover meanwhile, and do not wait for it."""
    since = view.memory.gave_up_at
    return since is not None and view.now - since < OTHERS_FIRST


def why_give_way(view: View) -> str | None:
    """Why another member should be the leader, if one can; None while waiting is better."""
    memory = view.memory
    if memory.start_failures >= MAX_STARTS:
        return f"it failed to start {memory.start_failures} times: {memory.last_failure}"
    if len(memory.crashes) >= CRASHES:
        return f"it crashed {len(memory.crashes)} times within {show_seconds(view.now - memory.crashes[0])}"
    if overdue(view):
        return f"it is not up within {show_seconds(allowance(view))}"
    if memory.giving_way:
        return "it did not come up in time"
    if not own_data.overtaken(view):
        return None
    return f"it {own_data.verdict(view).evidence}" if own_data.stale(view) else "it lacks WAL of the last primary"
