"""This module has the rules that a pair of clusters adds to the agent's tables. `protocol` proves that they are safe.

`EXTENSION`, at the end, lists each rule with its conditions and its action.

The *record* is the setting `pair` in `/config`. Its *term* is a numbered period that *names* the cluster which may accept
writes, and its *step* says how far a change of roles has come.
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import NamedTuple

from pgctl.ha.actions import reconcile, server_jobs, standby_cluster, sync
from pgctl.ha.facts import server
from pgctl.ha.failover import superseded
from pgctl.ha.replication import upstreams
from pgctl.ha.rules import waits
from pgctl.ha.rules.tables import Extension
from pgctl.ha.types.effects import StartJob, WriteConfig
from pgctl.ha.types.jobs import SLOW_PROMOTION_S, ReplayRepositories, Stop
from pgctl.ha.types.rule import Plan, fact, local_rule, rule
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.server.server_config import StopMode
from pgctl.model.server.server_state import Phase
from pgctl.model.settings import settings_document
from pgctl.model.settings.pair_setting import Step
from pgctl.pair.rules import following, last_wal, protocol
from pgctl.primitives.units import Instant

_RETRY_WRITE_AFTER = 1.0
"""Seconds in which other rules have their turn after a write that did not change `/config`."""
_TAKEOVER_CYCLE_INTERVAL = 0.1
"""Seconds between two cycles while clients wait for the next primary."""


class ConfigWrite(NamedTuple):
    """The last attempt to write `/config`: `at` is its time, and `revision` is the revision that it was to replace.

    `document` is what the current cycle is to write, if anything. Attempts are spaced out, because a DCS that refuses them
    must not delay a failover.
    """

    document: Mapping[str, object] | None = None
    revision: int = 0
    at: Instant | None = None


def observe_write(view: View) -> ConfigWrite:
    """Returns the memory with the `/config` that this cycle is to write, if there is a change and an attempt is due."""
    if view.settings.pair is None or not was_read(view):
        return ConfigWrite()
    last_write = view.recall(ConfigWrite)
    revision = view.cluster.revision("config")
    # If `/config` still has the revision of the last attempt, that attempt has failed. The next one then waits for at least
    # one cycle, and for `_RETRY_WRITE_AFTER`.
    was_tried = last_write.at is not None and last_write.revision == revision
    wrote_in_last_cycle = last_write.document is not None
    must_wait_to_retry = was_tried and (wrote_in_last_cycle or view.since(last_write.at) < _RETRY_WRITE_AFTER)
    # If the partner has taken over, stopping the primary here is more urgent than a write, which may be slow.
    must_stop_first = superseded.is_superseded(view) and view.server.phase is Phase.PRIMARY and view.running is None
    if must_wait_to_retry or must_stop_first:
        return last_write._replace(document=None)
    # The view's memory is that of the previous cycle, and the record depends on the progress as it is now.
    updated_view = replace(view, memory=view.memory.put(protocol.observe(view), protocol.observe_given_up(view)))
    document = following.config_to_write(updated_view)
    return ConfigWrite() if document is None else ConfigWrite(document, revision, view.now)


@fact("the record of the pair, or a setting that follows it, has to change", "there is nothing to store about a partner")
def pair_outdated(view: ReadView) -> bool:
    return view.recall(ConfigWrite).document is not None


def store_pair(view: ReadView) -> Plan:
    document = view.recall(ConfigWrite).document or {}
    settings, _notes = settings_document.read(document)
    pair = settings.pair
    details = () if pair is None else (f"term {pair.term.number}", pair.step, pair.failure)
    reason = ", ".join(detail for detail in details if detail)
    return Plan((WriteConfig(document, view.cluster.revision("config")),), wake_in=0.0, reason=reason)


@fact("a job would open the server for writes beside the partner", "no job would open the server beside the partner")
def opens_beside_partner(view: View) -> bool:
    """Such a job has begun before this member heard of the partner's term. A crash recovery may take any time.

    So may the replay before a promotion. An irrevocable one counts once it is slow, as only then does cancelling it stop it.
    """
    job = view.running
    if job is None or not job.job.makes_writable or not superseded.is_superseded(view):
        return False
    return not job.irrevocable or view.since(job.started) > SLOW_PROMOTION_S


def cancel_opening(view: View) -> Plan:
    """Cancels the job. If that leaves the server starting, a guard then stops it."""
    return server_jobs.cancel_job(view, "the partner has become the primary cluster")


@fact("this member is asked to hand over to the standby cluster", "no switch to a standby cluster is asked of this member")
def asked_to_switch(view: ReadView) -> bool:
    pair = view.settings.pair
    is_idle_primary = view.leads and view.server.phase is Phase.PRIMARY and view.job is None
    return is_idle_primary and pair is not None and pair.step is Step.STOPPING and protocol.why_withdraw(view, pair) is None


def stop_for_partner(view: ReadView) -> Plan:
    """Stops the primary as for a switchover: the checkpoint comes first, and the partner's leader gets all WAL."""
    pair = view.settings.pair
    assert pair is not None
    stop = Stop(
        mode=StopMode.FAST,
        checkpoint=True,
        handover=True,
        optional=True,
        candidate=pair.leader,
        to_partner=True,
        resume_poolers=view.settings.proxy is not None and view.settings.proxy.pooler,
        other_site=True,
        timeout=view.settings.stop_timeout,
        firm=bool(view.settings.primary_stop_timeout),
    )
    return Plan((*reconcile.arm_fence(view), *reconcile.write_history(view), StartJob(stop)), reason=f"for {pair.partner}")


@fact("an emergency promotion has yet to ask the backup repositories", "no promotion has to ask the backup repositories now")
def repositories_due(view: ReadView) -> bool:
    return last_wal.is_pending(view) and not protocol.awaits_fencing(view)


def replay_repositories(view: ReadView) -> Plan:
    """Starts the replay from the backup repositories.

    The standby stops streaming for it, because PostgreSQL would wait for wal_receiver_timeout on a dead connection.
    """
    assert view.settings.pair is not None
    conf = replace(upstreams.standby_conf(view), upstream=None)
    return Plan((StartJob(ReplayRepositories(pair=view.settings.pair, conf=conf)),))


@fact("this standby cluster is about to become the primary cluster", "this cluster is not about to replace its partner")
def about_to_take_over(view: ReadView) -> bool:
    pair = view.settings.pair
    if pair is None or not pair.is_named_by(superseded.latest_term(view, pair)):
        return False
    # Either the term is only heard of and not stored yet, or the step began so recently that short cycles are worthwhile.
    return not pair.is_primary or view.since(view.recall(protocol.StepProgress).since) < 2 * view.settings.ttl


def await_partner(view: ReadView) -> Plan:
    """Keeps following the partner, with short cycles, so that the promotion comes as early as possible."""
    return replace(standby_cluster.keep(view), wake_in=_TAKEOVER_CYCLE_INTERVAL)


@fact("this cluster has just taken the primary role from its partner", "no promotion of this cluster is left to finish")
def has_just_taken_over(view: ReadView) -> bool:
    """A pause that comes in the middle of a change of roles must not leave both clusters without a primary."""
    pair = view.settings.pair
    is_left_to_promote = pair is not None and pair.step is Step.TAKING_OVER and view.settings.standby_cluster is None
    return is_left_to_promote and about_to_take_over(view)


@fact("the data here may have commits that the promoted partner lacks", "no emergency promotion has left the data behind")
def left_behind(view: ReadView) -> bool:
    return superseded.may_have_abandoned_commits(view)


EXTENSION = Extension(
    guards=(
        rule("job.50", "the record of the pair has to change: store it", [pair_outdated], store_pair),
        local_rule(
            "job.51",
            "the partner has become the primary cluster, and a job would open the server for writes: cancel it",
            [opens_beside_partner],
            cancel_opening,
        ),
        rule(
            "job.52",
            "a switch to the standby cluster is requested: shut the primary down to hand over",
            [asked_to_switch],
            stop_for_partner,
        ),
    ),
    rules=(
        rule(
            "lame.45",
            "the data has commits that the promoted partner lacks: set it aside, and clone the partner's primary",
            [server.diverged, left_behind],
            standby_cluster.clone_remote,
        ),
        rule(
            "paused.66",
            "this cluster has taken over from its partner right before the pause: finish the promotion",
            [server.standby, has_just_taken_over],
            sync.prepare_and_promote,
        ),
        rule(
            "standby_lead.81",
            "this cluster is promoted in an emergency: first replay the WAL that only the backup repositories have",
            [repositories_due],
            replay_repositories,
        ),
        rule(
            "standby_lead.82",
            "this cluster is about to take over: wait for the partner to stop, and for its last WAL",
            [about_to_take_over],
            await_partner,
            waits.for_partner,
        ),
    ),
    observers=(protocol.observe, protocol.observe_given_up, last_wal.observe, observe_write),
)
