"""These functions say how each wait of a rule ends. They decide nothing, and are called only for a detailed status.

A *dead end* is a state that only a person can end. So that none goes unexplained, each rule that waits has one of these
functions in its row. The result has the time by which the wait ends, or a way out with its cost, or the checks whose finding
has one. `verdict.waits` shows it. A function returns None if the rule does not wait in that view.
"""

import math

from pgctl.ha import irreversible
from pgctl.ha.facts import backup, cluster, creation, server
from pgctl.ha.failover import awaited, candidates, catch_up, failover_requests, serving, succession, switchover, takeover
from pgctl.ha.failover.failover_requests import Handover
from pgctl.ha.lease import failsafe
from pgctl.ha.outage import resumption, unwritable_dcs
from pgctl.ha.remembered import vacancy
from pgctl.ha.remembered.retries import next_attempt_at
from pgctl.ha.replication import divergence, foreign_timeline, own_data
from pgctl.ha.sync import release as sync_release
from pgctl.ha.sync.release import ReleaseRequest
from pgctl.ha.types.view import ReadView, View
from pgctl.model.failover import ways_out
from pgctl.model.reports.waits import RuleWait
from pgctl.primitives.units import show_list


def timed(reason: str, seconds: float, way_out: str = "") -> RuleWait:
    """Returns a wait that ends by itself. `way_out` would end it earlier."""
    return RuleWait(reason, max(0.0, seconds), way_out)


def _command(view: View, name: str, *words: str) -> str:
    return ways_out.command(view.scope, name, *words)


def _promote_best(view: ReadView) -> str:
    name = candidates.least_loss(view)
    return f"run `{_command(view, 'failover', '--candidate', name)}`, which loses the commits that {name} lacks"


def _promote_without(view: ReadView, names: str) -> str:
    return f"if you cannot wait for {names}, {_promote_best(view)}"


# --- in several situations --------------------------------------------------------------------------------------------


def for_leader(_view: View) -> RuleWait:
    return RuleWait("waits for a running leader", covered_by=("leader",))


def for_partner(_view: View) -> RuleWait:
    return RuleWait(
        "waits for the other cluster of the pair", covered_by=("pair-waits", "pair-promoted", "pair-link", "primary-cluster")
    )


def for_retry(view: View) -> RuleWait | None:
    if not server.failed_recently(view):
        return None
    return timed("waits for its next attempt", next_attempt_at(view) - view.now)


def for_lease(view: View) -> RuleWait:
    return timed("waits until its lease is renewed or lost", view.lease.seconds_left(view.now))


def for_dcs(view: View) -> RuleWait:
    if unwritable_dcs.is_suspected(view):
        return RuleWait("cannot write to the DCS", way_out="make the DCS accept writes again")
    way_out = f"restore the connection from {view.me} to the DCS: `{_command(view, 'doctor')}` there says why it fails"
    return RuleWait("cannot read the DCS", way_out=way_out)


def for_resumption(view: View) -> RuleWait:
    obstacle = resumption.obstacle(view)
    if obstacle is None:
        return timed(
            "lets the members that reach the DCS elect a leader first",
            resumption.time_for_election(view) + view.settings.ttl,
        )
    wait = for_dcs(view)
    return wait._replace(reason=f"{wait.reason}, and cannot lead without it, because {obstacle}")


def for_resume(view: View) -> RuleWait | None:
    if view.server.running and not server.diverged(view):
        return None
    way_out = (
        f"if the maintenance is over, run `{_command(view, 'resume')}`. The agent then starts the server, and rewinds it if "
        "it has diverged, which loses the commits that the leader lacks"
    )
    return RuleWait("leaves its server alone in maintenance mode", way_out=way_out)


def for_server(view: View) -> RuleWait:
    """Nothing shows how long a recovery will take, or whether it ends at all."""
    if (retry := for_retry(view)) is not None:
        return retry
    if view.leads:
        last_resort = ways_out.give_up_leader(view.scope, view.me)
    else:
        last_resort = f"If it never ends, wait for a leader and {ways_out.reinitialize(view.scope, view.me)}"
    return RuleWait("waits for its server", way_out=f"read in the server's log how far its recovery is. {last_resort}")


def for_probe(view: ReadView) -> RuleWait:
    reason = "waits for its server to serve again"
    if (seconds := serving.time_left(view)) > 0:
        return timed(reason, seconds)
    return RuleWait(
        reason, way_out=f"it will neither restart it nor fail over. {ways_out.give_up_leader(view.scope, view.me)}"
    )


def for_sync_release(view: View) -> RuleWait:
    timeout = sync_release.release_timeout(view.settings, backup=bool(view.server.to_recover))
    return timed("waits until commits no longer need it", timeout - view.since(view.recall(ReleaseRequest).since))


# --- data that cannot be used -----------------------------------------------------------------------------------------


def for_reinit(view: View) -> RuleWait:
    if not view.another_leads:
        return for_leader(view)
    way_out = f"if you need nothing that only {view.me} has, {ways_out.reinitialize(view.scope, view.me)}"
    return RuleWait("has data that cannot follow the leader", way_out=way_out)


def for_usable_directory(view: View) -> RuleWait:
    reinitialize = ways_out.reinitialize(view.scope, view.me)
    first = "" if view.another_leads else "wait for a leader and "
    way_out = f"check data_dir, bin_dir, and that the volume is mounted. If its files are damaged, {first}{reinitialize}"
    return RuleWait("cannot use its data directory", way_out=way_out)


def for_evidence(view: View) -> RuleWait:
    reason = "waits for evidence that another member has its commits"
    if irreversible.long_wait_message(view) is None:
        return RuleWait(reason, covered_by=("leader",))
    override = _command(view, "reinit", view.me, "--accept-data-loss")
    way_out = f"get the leader's agent and server to work. If the commits of {view.me} may be lost, run `{override}` instead"
    return RuleWait(reason, way_out=way_out)


def for_remote_primary(view: ReadView) -> RuleWait:
    if not cluster.cannot_follow(view) and not divergence.upstream_was_reset(view):
        return RuleWait("gets no WAL from the remote primary", covered_by=("remote-primary", "pair-link"))
    way_out = (
        f"copy what you need from {view.me}. Then stop its agent, empty its data directory, and start the agent. If "
        f"`{_command(view, 'status')}` then says the same of the next leader, do that on all members at once"
    )
    return RuleWait("has data that cannot follow the remote primary", way_out=way_out)


# --- a cluster that the DCS does not know, or whose data is gone --------------------------------------------------------


def for_source(view: ReadView) -> RuleWait:
    """Says what keeps a member without data from creating the cluster. Once that exists, it needs a leader."""
    if cluster.standby_cluster(view) and creation.initialized(view):
        return timed(
            "waits for a leader before it clones the remote primary", 2 * view.settings.ttl - vacancy.duration(view)
        )
    if not creation.never_initialized(view) or creation.data_elsewhere(view):
        return for_leader(view)
    if view.host.bootstrap is None or view.host.tags.nofailover:
        return RuleWait(f"may not create the cluster, because {creation.why_no_bootstrap(view)}", covered_by=("leader",))
    way_out = f"if no member has data any more, restart the agent of {view.me}, which then creates an empty cluster at once"
    return timed("waits for a member with data to return", creation.seconds_to_await_record(view), way_out)


def for_bootstrap(view: ReadView) -> RuleWait:
    seconds = creation.seconds_until_abandoned(view)
    if seconds is None or not creation.may_bootstrap(view):
        return for_leader(view)
    return timed("waits for the member that began to create the cluster", seconds)


def for_record(view: ReadView) -> RuleWait:
    if not server.standby(view):
        return for_server(view)
    return timed("waits for a primary to record the cluster in the DCS", 2 * view.settings.ttl - vacancy.duration(view))


def for_newer_data(view: ReadView) -> RuleWait:
    """Says when a restored backup is recovered."""
    if view.leads:
        return for_server(view)
    if view.another_leads:
        return for_leader(view)
    if (blocker := candidates.own_blocker_for_any_data(view)) is not None:
        return RuleWait(blocker.text, covered_by=("leader",))
    time_for_substitutes = 2 * view.settings.ttl if backup.outlived(view) else 0.0
    reason = "has a restored backup, and waits for a member with newer data"
    return timed(reason, time_for_substitutes - backup.takeover_overdue_by(view))


# --- a change of leader -----------------------------------------------------------------------------------------------


def for_catch_up(view: ReadView) -> RuleWait:
    return timed("waits for the candidate to catch up", takeover.catch_up_left(view))


def for_last_wal(view: View) -> RuleWait:
    waited = view.since(view.recall(Handover).awaiting_wal_since)
    return timed("waits for the candidate to report all WAL", switchover.ANSWER_WITHIN - waited)


def for_candidate(view: View) -> RuleWait:
    return timed("waits for the requested member to take over", failover_requests.GRACE - vacancy.duration(view))


def for_promise(view: View) -> RuleWait:
    """Of another member's promise it is only known that it lasts no longer than a ttl."""
    return timed("waits for a promise of failsafe mode to end", failsafe.promise_left(view) or view.settings.ttl)


def for_predecessor(view: ReadView) -> RuleWait | None:
    objection = succession.objection(view)
    if objection is None:
        return None
    reason = f"waits because {objection.text}"
    if math.isinf(objection.seconds):
        way_out = (
            "let the agent there run and reach the DCS, which loses nothing. Or stop the server there with "
            f"`pg_ctl stop`, after its agent if that runs, which loses the commits that {view.me} lacks"
        )
        return RuleWait(reason, way_out=way_out)
    way_out = f"bring back the agent there. Or make sure that its server is stopped, and {_promote_best(view)}"
    return timed(reason, objection.seconds, way_out if objection.is_mere_doubt else "")


def for_unaware_members(view: View) -> RuleWait:
    return timed("waits for the others to notice that the leader is gone", candidates.NOTICE_GRACE - vacancy.duration(view))


def for_recovering_members(view: ReadView) -> RuleWait:
    names = show_list([peer.name for peer in awaited.members(view)])
    if math.isinf(awaited.longest_wait(view)):
        reason = f"has stale data, and waits for {names}, which may have the missing commits"
        down = show_list([peer.name for peer in awaited.members(view) if not peer.reachable])
        lossless = f"start {down}" if down else f"wait for {names}"
        return RuleWait(reason, way_out=f"{lossless}, which loses nothing. Or, {_promote_without(view, names)}")
    return timed(f"waits for {names}, which may have more WAL", awaited.longest_wait(view), _promote_without(view, names))


def for_fetched_wal(view: ReadView) -> RuleWait:
    standing = candidates.standing(view)
    source = catch_up.wal_source(view)
    assert source is not None
    wait = RuleWait(f"fetches WAL from {source[0].name}", way_out=_promote_without(view, "that WAL"))
    if standing.needs_wal_of and standing.blocker is None and not own_data.has_lost_own_wal(view):
        return timed(wait.reason, vacancy.doubt_left(view), wait.way_out)
    if standing.blocker is not None or not standing.elected:  # it cannot win without that WAL, so no timeout applies
        return wait
    return timed(wait.reason, catch_up.time_left(view), wait.way_out)


def for_eligibility(view: ReadView) -> RuleWait:
    """The verdict finds most blockers itself, and has their fixes. This adds those that only the member knows."""
    if (evidence := foreign_timeline.evidence(view)) is not None:
        return RuleWait(evidence, way_out=foreign_timeline.way_out(view))
    if candidates.standing(view).blocker is None and (seconds := candidates.race_backoff_left(view)) > 0:
        return timed("still gets WAL, and waits for primary_race_backoff", seconds)
    return for_leader(view)


def for_votes(view: ReadView) -> RuleWait:
    if rivals := candidates.rivals(view):
        names = show_list(rivals)
        return timed(f"lets {names} go first", candidates.time_for_rivals(view), _promote_without(view, names))
    if missing_voters := candidates.standing(view).missing_voters:
        names = show_list(missing_voters)
        reason = f"needs the vote of {names}, because the DCS has lost its keys"
        return RuleWait(reason, way_out=f"start {names}, which loses nothing. Or, {_promote_without(view, names)}")
    if ahead := candidates.standing(view).needs_wal_of:
        names = show_list(ahead)
        way_out = f"let the server of {names} come up, which loses nothing. Or, {_promote_without(view, names)}"
        reason = f"may lack commits, and waits for the WAL of {names}"
        is_evident = own_data.has_lost_own_wal(view)
        return RuleWait(reason, way_out=way_out) if is_evident else timed(reason, vacancy.doubt_left(view), way_out)
    way_out = f"make sure that {view.me} reaches the other agents. Or, {_promote_without(view, 'their votes')}"
    return RuleWait("lacks votes", way_out=way_out)
