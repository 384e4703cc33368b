"""Reads all that the verdict needs: the DCS, every member at once, and etcd's members. Changes nothing."""

from collections import deque
from collections.abc import Sequence
from datetime import UTC, datetime

from pgctl.cli import own_hosts
from pgctl.cli.context import CommandContext
from pgctl.cli.views import without_store
from pgctl.model import membership
from pgctl.model import picture as pictures
from pgctl.model.cluster import Cluster
from pgctl.primitives.errors import ConfigError, StoreUnreachable
from pgctl.primitives.threads import Call
from pgctl.rest import schema
from pgctl.rest.client import listening
from pgctl.verdict.reading import Reading

_ALL_TRIALS = 600.0
_SLOW_TRIALS = 4.5
"""Seconds. An answer that comes much later would look like one from a host whose clock is ahead."""
_CLUSTERS_AT_ONCE = 32


def read(context: CommandContext, scope: str, *, trials: bool = True, patience: float = _ALL_TRIALS) -> Reading:
    """Reads the cluster as far as possible. Raises ConfigError, NoSuchCluster.

    With `trials` the members repeat theirs. Those with many databases get `patience` more seconds.
    """
    try:
        cluster = context.with_alarms(context.read_keys(scope))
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
    members = membership.with_silent(cluster)
    answers = context.client.status(
        members, budget=budget, path=schema.with_trials(budget / 2) if trials else schema.DETAILED
    )
    if trials and any(each.lag.replay for each in pictures.draw(cluster, answers).members.values()):
        # Each member has read its position after its own trials, so the lag may be only the WAL of the time between.
        answering = [member for member, answer in zip(members, answers, strict=True) if answer.answered]
        again = {each.name: each for each in context.client.status(answering, budget=budget, path=schema.DETAILED_FOR_POLLS)}
        answers = tuple(again.get(answer.name, answer) for answer in answers)
    any_answer = any(answer.answered for answer in answers)
    servers = listening(context.client, cluster.members, answers) if any_answer else frozenset()
    votes, votes_age = own_hosts.read_etcd_members(context)
    return Reading(cluster.scope, now, cluster, None, answers, None, votes, servers, votes_age=votes_age)


def of_clusters(context: CommandContext, clusters: Sequence[Cluster], *, quick: bool = False) -> list[Reading]:
    """Asks the members of clusters that were just read. `quick` is for a watch, which a lost host must not slow down."""

    def ask(cluster: Cluster) -> Reading:
        try:
            return with_answers(context, cluster, 1.0 if quick else 3.0)
        except ConfigError:  # this user cannot call the members at all
            return Reading(cluster.scope, datetime.fromtimestamp(context.clock.wall(), UTC), cluster)

    if len(clusters) == 1:
        return [ask(clusters[0])]
    waiting = deque(clusters)
    readings: dict[str, Reading] = {}

    def ask_waiting() -> None:
        while True:
            try:
                cluster = waiting.popleft()
            except IndexError:
                return
            readings[cluster.scope] = ask(cluster)

    for worker in [Call(ask_waiting, "cluster") for _ in clusters[:_CLUSTERS_AT_ONCE]]:
        worker.ended.wait()  # each of its requests has a deadline
        worker.result()
    return [readings[cluster.scope] for cluster in clusters]
