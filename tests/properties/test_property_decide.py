"""Properties of the core, over views that nobody would think of."""

from pgctl.agent.rulebook import RULES
from pgctl.ha import decide, readings
from pgctl.ha.failover import failover_requests
from pgctl.ha.lease import failsafe
from pgctl.ha.remembered.retries import Retries
from pgctl.ha.replication import divergence, remote_primary
from pgctl.ha.situation import Situation, situation
from pgctl.ha.types import effects as e
from pgctl.ha.types import jobs as j
from pgctl.ha.types.view import View
from pgctl.model.server.server_state import Phase
from pgctl.model.settings.settings_table import SyncMode
from pgctl.model.stored.sync import parse_sync_names
from tests.properties.together import Properties
from tests.properties.views import views

holds = Properties(views())


def test_every_property_below_holds() -> None:
    holds.test()


def jobs(view: View) -> list[j.Job]:
    return [effect.job for effect in decide.decide(view, RULES).effects if isinstance(effect, e.StartJob)]


@holds
def deciding_is_total_and_repeatable(view: View) -> None:
    """The same view, the same decision; and there always is one, which wakes again in time."""
    first, second = decide.decide(view, RULES), decide.decide(view, RULES)
    assert first == second
    assert view.now <= first.wake_at <= view.now + view.settings.loop_wait
    readings.peers(view)
    readings.upstream_history(view)
    if failsafe.is_needed(view):
        failsafe.members_to_ask(view)


@holds
def at_most_one_job_and_none_beside_another(view: View) -> None:
    """At most one job at a time."""
    assert len(jobs(view)) <= (0 if view.running else 1)


@holds
def a_promotion_comes_with_the_lease(view: View) -> None:
    """Only in a cycle that takes the leader key, or that sees it there under its own name and holds it by its own clock."""
    decision = decide.decide(view, RULES)
    for job in jobs(view):
        if isinstance(job, j.Promote | j.StartPrimary):
            takes = any(isinstance(effect, e.HoldLease) for effect in decision.effects)
            mine = view.cluster is not None and view.cluster.leader_name == view.me and view.lease.held
            agreed = (
                view.cluster is None
                and view.failsafe_answers is not None
                and not view.failsafe_answers.refused
                and view.lease.held
            )
            assert takes or mine or agreed


@holds
def a_member_that_promised_not_to_lead_does_not_try(view: View) -> None:
    """A standby bound by a promise does not ask for the key. Nor does one that `/failsafe` does not name, unless
    all that it names answer that they do not lead.
    """
    named = view.cluster.failsafe if view.cluster and view.settings.failsafe_mode else None
    innocent = {peer.name for peer in view.peers or () if peer.state and not peer.primary and not peer.failsafe}
    shut_out = named is not None and view.me not in named and not set(named) <= innocent
    bound = failsafe.promise_left(view) > 0 or shut_out
    if bound and view.server.phase is Phase.STANDBY:
        assert not any(isinstance(effect, e.HoldLease) for effect in decide.decide(view, RULES).effects)


@holds
def without_the_watchdog_it_requires_a_member_is_no_primary(view: View) -> None:
    """It does not acquire the leader lock, is not promoted, and a primary that leads is stopped."""
    if not view.host.watchdog_error:
        return
    if view.server.phase is Phase.STANDBY and remote_primary.standby_cluster(view) is None:
        assert not any(isinstance(effect, e.HoldLease) for effect in decide.decide(view, RULES).effects)
        assert not any(isinstance(job, j.Promote) for job in jobs(view))
    if situation(view) is Situation.LEAD and view.server.phase is Phase.PRIMARY and view.lease.held:
        assert any(isinstance(job, j.Stop) for job in jobs(view)) or view.lease.failsafe


@holds
def only_a_round_that_all_accepted_prolongs_the_leader_lock(view: View) -> None:
    """Not past the lease that the store or the members have granted."""
    for effect in decide.decide(view, RULES).effects:
        if isinstance(effect, e.ExtendLease):
            assert view.cluster is None and view.failsafe_answers is not None and not view.failsafe_answers.refused
            assert effect.deadline == view.failsafe_answers.sent + view.settings.ttl


@holds
def the_key_is_taken_before_the_server_becomes_writable(view: View) -> None:
    """Stopping after any effect is safe: the lease comes first, the job after it."""
    kinds = [type(effect) for effect in decide.decide(view, RULES).effects]
    if e.HoldLease in kinds and e.StartJob in kinds:
        assert kinds.index(e.HoldLease) < kinds.index(e.StartJob)


@holds
def a_promotion_in_synchronous_mode_comes_after_its_claim(view: View) -> None:
    """`/sync` names this member before, or is written first; and it was listed, or an operator asked for it."""
    effects = decide.decide(view, RULES).effects
    kinds = [type(effect) for effect in effects]
    cluster = view.cluster
    if cluster is None or not view.settings.synchronous or not any(isinstance(job, j.Promote) for job in jobs(view)):
        return
    claims = [effect.sync for effect in effects if isinstance(effect, e.WriteSync)]
    assert cluster.sync.leader == view.me or [claim.leader for claim in claims] == [view.me]
    if claims:
        assert kinds.index(e.WriteSync) < kinds.index(e.StartJob)
    forced = (
        cluster.failover_request is not None
        and not cluster.failover_request.switchover
        and cluster.failover_request.candidate == view.me
    )
    if cluster.sync.active and view.settings.synchronous_mode is SyncMode.ON:
        assert cluster.sync.lists(view.me) or forced


@holds
def what_is_published_overlaps_with_what_is_in_force(view: View) -> None:
    """Whatever a leader writes into `/sync`, PostgreSQL says by then that it waits for them."""
    if situation(view) not in (Situation.LEAD, Situation.PAUSED) or view.server.phase is not Phase.PRIMARY:
        return
    running = parse_sync_names(view.server.sync_names)
    for effect in decide.decide(view, RULES).effects:
        if isinstance(effect, e.WriteSync) and effect.sync.standbys:
            voters = frozenset(name.lower() for name in effect.sync.standbys)
            names = frozenset(name.lower() for name in running.names)
            assert not voters or len(voters | names | {view.me}) <= effect.sync.quorum + running.needed + 1


@holds
def a_strict_primary_never_runs_without_names(view: View) -> None:
    """Neither a running one that is told others, nor one that is about to be."""
    if not view.settings.synchronous or not view.settings.synchronous_mode_strict or view.cluster is None:
        return
    told = [effect.conf for effect in decide.decide(view, RULES).effects if isinstance(effect, e.WriteConf)]
    told += [job.conf for job in jobs(view) if isinstance(job, j.StartPrimary)]
    for conf in told:
        if not conf.standby and view.server.sync_names == "" and not view.cluster.sync.active:
            continue  # just switched on: `/sync` comes first, the names with the next look
        assert conf.standby or conf.sync_names


@holds
def a_member_tagged_nofailover_never_stands(view: View) -> None:
    """Except one that is the primary already, or is the leader in failsafe mode."""
    if view.host.tags.nofailover and view.server.phase is not Phase.PRIMARY and not view.lease.failsafe:
        assert not any(isinstance(effect, e.HoldLease) for effect in decide.decide(view, RULES).effects)


@holds
def another_clusters_data_is_never_touched(view: View) -> None:
    """Not started, followed, promoted or removed; a server that accepts writes is stopped, for nobody guards it."""
    if situation(view) is Situation.ALIEN:
        stopped = [j.Stop] if view.server.phase is Phase.PRIMARY else []
        assert [type(job) for job in jobs(view)] == stopped


@holds
def pause_touches_nothing_without_an_order(view: View) -> None:
    """No start, stop or promotion but by request, or to finish the switchover that a request began."""
    cluster = view.cluster
    if situation(view) not in (Situation.PAUSED, Situation.RESTING) or cluster is None:
        return
    ordered = (
        view.member_request is not None or cluster.failover_request is not None or failover_requests.is_handing_over(view)
    )
    back = view.server.phase is Phase.DOWN and view.server.control is not None and view.server.control.state == "shut down"
    if not ordered and not back:
        assert jobs(view) == []
    assert not any(isinstance(effect, e.SetSlots) and effect.plan.drop for effect in decide.decide(view, RULES).effects)


@holds
def the_leader_lock_is_released_only_by_a_server_that_cannot_write(view: View) -> None:
    """Stopped, or no primary; or another cluster's data, which was never this cluster's primary."""
    released = any(isinstance(effect, e.ReleaseLease) for effect in decide.decide(view, RULES).effects)
    alien = situation(view) is Situation.ALIEN or decide.decide(view, RULES).rule == "paused.05"
    if released and not alien:
        assert view.server.phase is not Phase.PRIMARY


@holds
def data_is_removed_only_where_it_is_allowed(view: View) -> None:
    """By an operator's order, or where it has proven to have diverged and that is allowed; never on the leader."""
    for job in jobs(view):
        if isinstance(job, j.Rebuild):
            assert job.why and job.rule
            assert view.cluster is not None and view.cluster.leader_name not in (None, view.me)
            allowed = view.server.replace_unrewound if view.recall(Retries).rewind_failures else view.server.replace_diverged
            proven = divergence.has_diverged(view) is True and not divergence.is_unproven(view)
            assert job.requested or (allowed and ((proven and job.own_wal) or view.missing_wal))


@holds
def a_primary_that_sees_another_leader_stops(view: View) -> None:
    """Its server accepts writes that no lease covers."""
    if situation(view) is Situation.FOLLOW and view.server.phase is Phase.PRIMARY:
        assert [type(job) for job in jobs(view)] == [j.Stop]


@holds
def a_standby_cluster_promotes_nobody(view: View) -> None:
    """Whichever member leads it stays a standby, or becomes one; once `/config` says so, and for ever until it does not."""
    cluster = view.cluster
    if cluster is None or cluster.config is None or cluster.settings.standby_cluster is None:
        return
    assert not any(isinstance(job, j.Promote | j.StartPrimary) for job in jobs(view))
    known = view.lease.seconds_left(view.now) > 0 and not view.lease.failsafe  # else the key is taken over first
    if situation(view) is Situation.STANDBY_LEAD and view.server.phase is Phase.PRIMARY and known:
        assert [type(job) for job in jobs(view)] == [j.Stop]


@holds
def a_wiped_store_turns_no_primary_into_a_standby(view: View) -> None:
    """What bootstrap.dcs says of a standby cluster is for one yet to be made."""
    cluster = view.cluster
    if cluster is None or cluster.config is not None or view.server.phase is not Phase.PRIMARY:
        return
    assert remote_primary.standby_cluster(view) is None
    assert "standby_cluster" not in (remote_primary.initial_config(view) or {})


def test_ids_are_unique_numbered_and_the_last_row_always_matches() -> None:
    seen: set[str] = set()
    for name, table in RULES.tables.items():
        assert 1 <= len(table) <= 15, f"{name} has {len(table)} rows: it was two situations"
        assert table[-1].when == ()
        numbers = [int(row.id.removeprefix(f"{name}.")) for row in table]
        assert numbers == sorted(numbers)
        assert not seen & {row.id for row in table}
        seen |= {row.id for row in table}


@holds
def every_fact_that_fails_is_explained(view: View) -> None:
    """Whatever the view: words, and none of them from the code, for each fact or its contrary, whichever does not hold."""
    assert {name for _, name in decide.decide(view, RULES).passed_over} <= RULES.facts.keys()
    for fact in {fact for row in RULES.by_id.values() if row.applies(view) for fact in row.when}:
        failed = ~fact if fact(view) else fact
        assert not failed(view)
        explained = failed.why_not(view)
        assert explained and "None" not in explained and "<" not in explained
