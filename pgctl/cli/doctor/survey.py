"""Reads all that the verdict needs: the DCS, every member at once, and etcd's members. Changes nothing."""

from datetime import UTC, datetime

from pgctl.cli import own_hosts
from pgctl.cli.context import CommandContext
from pgctl.cli.views import without_store
from pgctl.model import health
from pgctl.model.cluster import Cluster
from pgctl.primitives.errors import ConfigError, StoreUnreachable
from pgctl.primitives.units import Seconds
from pgctl.rest import schema
from pgctl.verdict import judge
from pgctl.verdict.judge import Verdict
from pgctl.verdict.reading import Reading

_ALL_TRIALS = 600.0
_SLOW_TRIALS = 4.5
"""Seconds. An answer that comes much later would look like one from a host whose clock is ahead."""
_KNOCK = Seconds(0.5)
"""Time for a server to accept a connection."""


def read(context: CommandContext, scope: str, *, trials: bool = True, patience: float = _ALL_TRIALS) -> Reading:
    """Reads the cluster as far as possible. Raises ConfigError, NoSuchCluster.

    With `trials` the members repeat theirs. Those with many databases get `patience` more seconds.
    """
    try:
        cluster = context.with_alarms(context.read_cluster(scope))
        reading = with_answers(context, cluster, trials=trials)
        slow = {answer.name for answer in reading.answers if answer.report.trials_under_way}
        if not trials or not slow:
            return reading
        awaited = [member for member in cluster.members if member.name in slow]
        context.print_status("waiting for the members to try their databases")
        for answer in context.client.after_trials(
            awaited, budget=context.budget(_SLOW_TRIALS), longest=context.budget(patience)
        ):
            if left := answer.report.trials_left:  # old outcomes are no good news
                context.warn(f"{answer.name} has yet to try {left} of its databases; `pgctl doctor` waits for them")
        return read(context, scope, trials=False)
    except StoreUnreachable as error:
        return without_store.reading(context, scope, error)


def with_answers(context: CommandContext, cluster: Cluster, within: float = 3.0, *, trials: bool = False) -> Reading:
    """Completes a reading of the DCS with what the members answer `within` so many seconds."""
    now = datetime.fromtimestamp(context.clock.wall(), UTC)  # just before the members are asked, to compare their clocks
    budget = context.budget(within)
    answers = context.client.status(
        health.with_silent(cluster), budget=budget, path=schema.with_trials(budget / 2) if trials else schema.DETAILED
    )
    leader, answered = cluster.leader_member, {answer.name for answer in answers if answer.answered}
    replaced = {answer.name for answer in answers if answer.other_agent}
    hidden = leader is not None and bool(answered) and leader.name not in answered | replaced
    listening = leader is not None and hidden and context.client.listens(leader.conn_url or "", _KNOCK)
    votes = own_hosts.read_etcd_members(context)
    return Reading(cluster.scope, now, cluster, None, answers, None, votes, listening)


def verdict(context: CommandContext, cluster: Cluster, *, quick: bool = False) -> Verdict:
    """Judges a cluster that was just read. If this user cannot call the members at all, the DCS alone decides.

    `quick` is for a watch, which a lost host must not slow down.
    """
    try:
        return judge.judge(with_answers(context, cluster, 1.0 if quick else 3.0))
    except ConfigError:
        return judge.judge(Reading(cluster.scope, datetime.fromtimestamp(context.clock.wall(), UTC), cluster))
