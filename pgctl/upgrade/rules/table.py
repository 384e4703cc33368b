"""These are the rules of major upgrades.

A rule's id, such as `job.28`, names the core's table that the rule joins, and its position among that table's rows.

The tables here are `job` (a job runs), `upgrade` (the local data have another major version than the cluster's), `lame` (the
leader's server is down), `down` (another member's server is down), `race` (there is no leader), `lead` and `follow`.
A rule is its id, its sentence, the facts that must all hold (`~` negates one), and its action.
"""

from pgctl.ha.actions import lead, standby, waiting
from pgctl.ha.facts import server
from pgctl.ha.rules import common, waits
from pgctl.ha.rules.tables import Extension
from pgctl.ha.types.rule import Fact, Plan, Rule, rule
from pgctl.ha.types.view import ReadView
from pgctl.upgrade.rules import facts, fallback, gate, in_place, live, rollback


def _give_up_rule(id: str) -> Rule:
    """Returns the rule that gives up a failed live upgrade. Two tables have it, each under its own id."""
    sentence = "the server here could not be upgraded: give up the upgrade, and say why"
    return rule(id, sentence, [facts.live_upgrade_failed], live.give_up)


def _claim_rule(id: str, *further_facts: Fact[ReadView]) -> Rule:
    """Returns the rule by which the new primary *claims* its data: it notes in the plan that it may accept writes."""
    sentence = "the cluster was handed over to the data here: claim it in the plan, before it can accept writes"
    return rule(id, sentence, [facts.upgrade_unclaimed, *further_facts], fallback.claim, waits.for_retry)


def take_next_step(view: ReadView) -> Plan:
    """Takes the leader's next step in an upgrade, or in keeping its rollback possible. It gives up what cannot continue."""
    if in_place.has_unused_prepared_data(view):
        return in_place.drop_prepared(view)
    if live.has_slots_without_plan(view):
        return live.unpublish_without_plan(view)
    # After the upgrade a step is needed only for a rollback that has to end, or whose subscriber has stalled.
    if not view.cluster.upgrade.open:
        return rollback.end(view) if rollback.needs_ending(view) else rollback.record_stall(view)
    is_live_upgrade = live.open_plan(view).open
    if is_live_upgrade:
        return live.take_next_step(view)
    return in_place.give_up(view) if in_place.blocker(view) else in_place.take_next_step(view)


RULES = (
    rule(
        "job.28",
        "the clone of the new major version is no longer needed, or this member may have to take over: stop cloning",
        [facts.cloning_new_version, ~facts.clone_wanted],
        live.stop_cloning,
    ),
    rule(
        "job.29",
        "the upgrade is given up, or another leader is requested: cancel its job",
        [facts.upgrade_job_needless],
        live.cancel_job,
    ),
    _give_up_rule("upgrade.03"),
    rule(
        "upgrade.05",
        "the server here has the new major version: follow the primary until it may take over",
        [facts.follows_former_version],
        live.follow,
    ),
    rule(
        "upgrade.06",
        "the major version that this member handed over to has no leader: fall back if that loses nothing, else wait",
        [facts.new_version_lost],
        fallback.begin,
        waits.for_leader,
    ),
    rule(
        "upgrade.07",
        "the server here has the former major version: follow the new one, so that the cluster can roll back",
        [facts.keeps_former_version],
        rollback.keep_following,
    ),
    rule(
        "upgrade.20",
        "the data here has been upgraded, and there is no leader: acquire the leader lock",
        [facts.upgraded_here, server.leaderless],
        lead.acquire_lock,
    ),
    # This needs no fact about the data: unless pg_upgrade has made them, a guard has released the lock already.
    rule(
        "upgrade.40",
        "this member is the leader, and its data has been upgraded: make it the cluster's",
        [server.holds_lock],
        in_place.commit,
    ),
    common.wait_after_failure("upgrade.60"),
    # Before upgrade.70: changing over takes seconds, and a new clone as long as a base backup.
    rule(
        "upgrade.65",
        "there is a clone of the new major version here: change over to it, and follow the leader",
        [facts.has_clone_of_new_version, in_place.leader_serves],
        live.change_over,
    ),
    rule(
        "upgrade.70",
        "the cluster has data of another version: clone the leader",
        [in_place.leader_serves],
        in_place.clone_leader,
    ),
    # Before the core's rows that would start the server again.
    rule(
        "lame.18",
        "the server was shut down for an upgrade that failed: give up the upgrade, and say why",
        [facts.upgrade_revocable],
        in_place.give_up_and_start,
    ),
    _give_up_rule("down.03"),
    _claim_rule("down.04", facts.falls_back_here),
    # The DCS has the positions of the lost version, by which no member would be eligible.
    rule(
        "race.35",
        "the cluster falls back to the major version here: acquire the leader lock",
        [facts.falls_back_here, server.standby],
        lead.take_over,
    ),
    # After the requests: an operator can still name another member.
    rule(
        "race.42",
        "the cluster falls back to its former major version: wait for the former leader",
        [facts.fallback_awaited],
        standby.follow_soon,
        waits.for_leader,
    ),
    # Before the requests: a switchover gives the upgrade up first, and a restart waits for its end.
    rule(
        "lead.55",
        "a major upgrade, or the rollback from one, needs a step here: take it, or give up and say why",
        [facts.upgrade_needs_a_step],
        take_next_step,
    ),
    # Before the core's rows, which would treat this server as a standby.
    rule(
        "follow.05",
        "the server here has the new major version, and the former leader is releasing the leader lock: wait",
        [facts.about_to_lead_new_version],
        waiting.wait_soon,
        waits.for_leader,
    ),
    rule(
        "follow.85",
        "this standby gets the new major version first: upgrade its data",
        [facts.to_be_upgraded_first, server.standby],
        live.upgrade_standby,
    ),
    rule(
        "follow.87",
        "a clone of a new major version is due here, or left over: make or remove it, and keep following",
        [facts.clone_needs_a_step],
        live.reconcile_clone,
    ),
)

GUARDS = (
    # Before the core's guard that would release the leader lock, as the data are marked to yield.
    rule(
        "lame.12",
        "the server was shut down for the new major version, which has all changes: hand over to it",
        [facts.handed_over_to_new_version],
        live.hand_over,
    ),
    rule(
        "lame.13",
        "the handover to the new major version was interrupted: give up the upgrade, and say why",
        [facts.handover_in_doubt],
        live.revoke_handover,
    ),
    # Before every rule that acquires the leader lock, so that the claim precedes the first write.
    _claim_rule("race.05", facts.may_acquire_lock),
)

EXTENSION = Extension(RULES, (rollback.observe,), GUARDS, gate.CASES)
