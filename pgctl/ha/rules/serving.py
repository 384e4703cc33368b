"""These rules deal with a server that runs but does not *serve*: no new client can connect and commit (`failover.serving`).

Such a server may not react to a signal, and its files may be unreadable, so no job stops it: it is killed. A process that
hangs in the kernel may stay, but it never runs again, and acknowledges nothing. So the leader lock can be released at once.
"""

from dataclasses import replace

from pgctl.ha.actions import lead, waiting
from pgctl.ha.facts import cluster, jobs, leadership, server
from pgctl.ha.failover import serving
from pgctl.ha.failover.crash_recovery import Downtime
from pgctl.ha.failover.serving import Serving
from pgctl.ha.rules import waits
from pgctl.ha.situation import Situation, situation
from pgctl.ha.types.effects import KillServer
from pgctl.ha.types.jobs import Stop
from pgctl.ha.types.rule import Plan, fact, rule
from pgctl.ha.types.view import ReadView, View
from pgctl.primitives.units import show_duration


@fact("the server does not serve", "the server serves")
def not_serving(view: View) -> bool:
    return serving.reported_failure(view) is not None


@fact("the server has not served for primary_probe_timeout", "no failure of the probe calls for action")
def probe_overdue(view: ReadView) -> bool:
    """Holds only on the leader and its standbys. Any other server, such as one at a recovery target, is never killed."""
    return serving.must_act_on_failure(view) and (view.leads or situation(view) is Situation.FOLLOW)


@fact("a restart can help", "a restart cannot help", serving.why_no_restart)
def restart_can_help(view: View) -> bool:
    return view.server.postmaster is not None and serving.why_no_restart(view) is None


@fact("a restart is yet to be tried", "a restart cannot help, or was tried")
def restart_goes_first(view: View) -> bool:
    """A restart is tried before a failover, because it loses no commit."""
    return restart_can_help(view) and not serving.was_restarted_recently(view)


@fact("a kill leaves no server here", "a job may start the server, or its postmaster is not known")
def kill_is_final(view: View) -> bool:
    """Holds if no server can run here after the kill. Only then is it safe to release the leader lock at once."""
    job_stops_server = view.running is not None and isinstance(view.running.job, Stop)
    job_may_start_server = view.busy and not job_stops_server
    postmaster_unknown = view.server.running and view.server.postmaster is None
    return not job_may_start_server and not postmaster_unknown


@fact("two such failovers within an hour have not helped", "there were fewer than two such failovers within an hour")
def failovers_in_vain(view: ReadView) -> bool:
    return serving.recent_failovers(view) >= serving.MAX_FAILOVERS


def _kill_effects(view: View) -> tuple[KillServer, ...]:
    """Returns the effect that kills the server, or no effect if its postmaster is not known."""
    return () if view.server.postmaster is None else (KillServer(view.server.postmaster),)


def kill_and_give_way(view: ReadView) -> Plan:
    """Kills the primary and releases the leader lock, so that another member can take over."""
    plan = lead.release(view)
    memory = (plan.memory or view.memory).put(view.recall(Downtime)._replace(gave_up_at=view.now))
    effects = (*_kill_effects(view), *plan.effects)
    return replace(plan, effects=effects, memory=memory, reason=str(serving.failure(view)), alarm=True)


def kill_to_restart(view: View) -> Plan:
    """Kills the server. The next cycle finds it crashed, and the usual rules start it again."""
    memory = view.memory.put(view.recall(Serving)._replace(restarted_at=view.now))
    return Plan(_kill_effects(view), memory, wake_in=waiting.SOON, reason=str(serving.failure(view)), alarm=True)


def lead_and_report(view: ReadView) -> Plan:
    """Continues as the leader, and reports how long the server has left to recover, or why nothing is done."""
    plan = lead.lead(view)
    time_left = serving.time_left(view)
    # While the server may still recover, the next cycle comes within a second.
    if time_left > 0:
        outlook = f"it has {show_duration(time_left)} to recover"
        wake_in = min(time_left, 1.0, plan.wake_in or 1.0)
    else:
        if failovers_in_vain(view):
            why_no_failover = failovers_in_vain.sentence
        else:
            why_no_failover = leadership.candidate_available.why_not(view)
        outlook = f"{restart_can_help.why_not(view)}; {why_no_failover}"
        wake_in = plan.wake_in or view.settings.probe_interval
    return replace(plan, wake_in=wake_in, reason=f"{serving.failure(view)}; {outlook}", alarm=True)


GUARDS = (
    rule(
        serving.FAILOVER_RULE,
        "the primary does not serve, and another member can take over: kill it, and release the leader lock",
        [
            probe_overdue,
            server.holds_lock,
            ~cluster.standby_cluster,
            ~restart_goes_first,
            kill_is_final,
            leadership.candidate_available,
            ~failovers_in_vain,
        ],
        kill_and_give_way,
    ),
    rule(
        "lead.27 follow.16 standby_lead.27",
        "the server does not serve, and a restart can help: kill it",
        [probe_overdue, restart_can_help, ~jobs.busy],
        kill_to_restart,
    ),
)

REPORT = rule(
    "lead.83",
    "the primary runs, and does not serve: continue, and report it",
    [not_serving],
    lead_and_report,
    waits.for_probe,
)
