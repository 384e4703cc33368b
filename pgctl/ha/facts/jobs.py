"""These facts describe the running job and an operator's request to this member. `facts.server` says how to add one."""

from pgctl.ha.facts import backup as backup_facts
from pgctl.ha.facts import cluster as cluster_facts
from pgctl.ha.facts import server as server_facts
from pgctl.ha.failover import awaited, giving_way
from pgctl.ha.failover.serving import Serving
from pgctl.ha.replication import divergence, own_data
from pgctl.ha.types.jobs import Bootstrap, Promote, Restart, StartPrimary
from pgctl.ha.types.rule import fact
from pgctl.ha.types.view import ReadView, ReinitRequest, RestartRequest, View, was_read
from pgctl.model.server.server_state import Phase

_MIN_SILENCE_OF_HUNG_SERVER = 5.0
"""A server counts as hung once it has been silent for `retry_timeout`, and for at least this many seconds."""


@fact("a job owns the server", "no job owns the server")
def busy(view: View) -> bool:
    return view.busy


@fact("a promotion can still be cancelled", "no promotion can be cancelled")
def promotion_revocable(view: View) -> bool:
    return view.job is not None and isinstance(view.job.job, Promote) and not view.job.irrevocable


@fact("the server is being started as a primary", "the server is not being started as a primary")
def starting_as_primary(view: View) -> bool:
    job = view.job.job if view.job else None
    return isinstance(job, StartPrimary) or (isinstance(job, Restart) and job.primary)


@fact(
    "the start of the primary is overdue",
    "no start of a primary is overdue",
)
def primary_start_overdue(view: ReadView) -> bool:
    return view.job is not None and isinstance(view.job.job, StartPrimary) and giving_way.is_recovery_overdue(view)


@fact("this member is creating the cluster", "this member is not creating the cluster")
def bootstrapping(view: View) -> bool:
    return view.job is not None and isinstance(view.job.job, Bootstrap)


@fact("the job affects only this member's data", "the job must not be interrupted")
def job_interruptible(view: View) -> bool:
    job = view.job.job if view.job else None
    return job is not None and not isinstance(job, Bootstrap | Promote) and not server_facts.is_leader_by_dcs_or_lease(view)


@fact("a forced reinitialize is requested", "no forced reinitialize is requested")
def reinit_forced(view: View) -> bool:
    return isinstance(view.member_request, ReinitRequest) and view.member_request.force


@fact("a reinitialize is requested", "no reinitialize is requested")
def reinit_requested(view: View) -> bool:
    return isinstance(view.member_request, ReinitRequest)


def replacement_requested(view: View) -> bool:
    """Returns whether an operator has requested other data for this member, by a clone or from a backup."""
    return view.member_request is not None and view.member_request.replaces_data


@fact("a restart is requested", "no restart is requested")
def restart_requested(view: View) -> bool:
    return isinstance(view.member_request, RestartRequest)


# --- requests ----------------------------------------------------------------------------------------------------------


@fact("the server serves no clients", "the server serves clients, or may still answer", server_facts.show_phase)
def serves_nobody(view: View) -> bool:
    """Holds if the server is down, is starting, is overdue to end, or does not answer.

    This is asked for an operator's restart, which need not wait until `primary_probe_timeout` declares the server failed.
    """
    silent_for = view.since(view.recall(Serving).silent_since)
    has_hung = silent_for > max(view.settings.retry_timeout, _MIN_SILENCE_OF_HUNG_SERVER)
    return view.server.phase in (Phase.DOWN, Phase.STARTING) or server_facts.overdue_to_end(view) or has_hung


@fact("the server last ran as a primary", "the server did not last run as a primary", server_facts.show_control)
def was_primary(view: View) -> bool:
    """pg_control alone does not show this: a new clone has the primary's pg_control too, but also has `standby.signal`."""
    return divergence.was_primary(view.server.control) and not view.server.standby_signal


def _why_data_must_not_start(view: View) -> str | None:
    """Returns why a restart must not start the data here as it is, or None if it may."""
    if backup_facts.to_be_recovered(view):
        return "a backup was restored here, and a restart would drop its recovery"
    could_lead_next = not server_facts.another_leads(view) and not cluster_facts.standby_cluster(view)
    would_start_as_primary = could_lead_next and server_facts.server_down(view) and was_primary(view)
    if not would_start_as_primary:
        return None
    if own_data.has_lost_own_wal(view):
        return "its data is stale, and lacks WAL that it wrote as the leader"
    if not was_read(view) or not view.cluster.synchronous:
        return None  # if the DCS was not read, `_why_impossible_without_dcs` refuses the start of a primary
    unreported_members = ", ".join(peer.name for peer in awaited.members(view))
    if not unreported_members:
        return None
    return f"its data may be stale, and {unreported_members} has not reported how much WAL it has"


@fact(
    "the data here must not be started as it is", "nothing speaks against a start of the data here", _why_data_must_not_start
)
def data_in_doubt(view: View) -> bool:
    return _why_data_must_not_start(view) is not None


def why_request_is_impossible(view: View) -> str | None:
    """Returns why a requested restart or reinitialization is impossible, and what to do. Returns None if it may work."""
    if restart_requested(view) and (doubt := _why_data_must_not_start(view)):
        return f"{doubt}; after `pgctl resume` the members find out which of them is to be the leader"
    if not was_read(view):
        return _why_impossible_without_dcs(view)
    reinit_command = f"`pgctl reinit {view.cluster.scope} {view.me}`"
    if isinstance(view.member_request, ReinitRequest) and not cluster_facts.leader_can_be_cloned(view):
        return cluster_facts.leader_can_be_cloned.why_not(view)
    if not isinstance(view.member_request, RestartRequest):
        return None
    if view.server.phase in (Phase.EMPTY, Phase.UNREADABLE):
        return f"there is no data that a server could start on; {reinit_command} clones the leader"
    if cluster_facts.foreign_data(view):
        return "the data is another cluster's"
    if cluster_facts.diverged_from_leader(view):
        return f"its data has diverged from the leader's; `pgctl resume` repairs it, {reinit_command} replaces it by a clone"
    return None


def _why_impossible_without_dcs(view: View) -> str | None:
    """Returns why a restart is refused while the DCS cannot be read: it would start a primary without a lease.

    Any other request gets None. It is carried out now, or `ha.requests.acceptance` refuses it.
    """
    would_start_as_primary = view.server.phase is Phase.PRIMARY or was_primary(view)
    has_lease = view.lease.seconds_left(view.now) > 0
    if not isinstance(view.member_request, RestartRequest) or not would_start_as_primary or has_lease:
        return None
    return "it would start as a primary, and the DCS, which knows whether there is another leader, cannot be read"


@fact("the request cannot be carried out now", "nothing impossible is requested")
def member_request_impossible(view: View) -> bool:
    return why_request_is_impossible(view) is not None
