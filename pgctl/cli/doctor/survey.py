"""Reads all that the verdict needs: the DCS, every member at once, and the DCS's servers. Changes nothing."""

from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, datetime
from functools import partial

from pgctl.cli import fleet
from pgctl.cli.context import CommandContext
from pgctl.cli.doctor import dcs_poll
from pgctl.cli.doctor.dcs_poll import DcsPoll
from pgctl.cli.fleet import Entry, Unread
from pgctl.cli.views import without_store
from pgctl.model.overview import pictures
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives import threads
from pgctl.primitives.errors import ConfigError, StoreUnreachable
from pgctl.rest import schema
from pgctl.rest.client import listening
from pgctl.verdict.reading import Reading

_ALL_TRIALS = 600.0
_SLOW_TRIALS = 4.5
"""Seconds. An answer that comes much later would look like one from a host whose clock is ahead."""
_FIRST_ANSWER = 2.5
"""Seconds for a member to answer with new trials. It waits for them for `_SHARE_OF_TRIALS` of that time."""
_SHARE_OF_TRIALS = 0.4
CLUSTERS_AT_ONCE = 96
"""Each member that hangs takes a file descriptor meanwhile, of which a process usually has 1024."""


def read(context: CommandContext, scope: str, *, trials: bool = True, is_routine: bool = False) -> Reading:
    """Reads the cluster as far as possible. Raises ConfigError, NoSuchCluster.

    With `trials` the members repeat theirs. For a routine check they try only a few databases, and else all.
    """
    try:
        cluster = context.with_alarms(context.read_keys(scope))
        reading = ask_members(context, cluster, trials=trials, is_routine=is_routine)
        if not trials or not _with_slow_trials(reading):
            return reading
        context.print_status("waiting for the members to try their databases")
        context.warn(*_await_trials(context, reading, is_routine=is_routine))
        return read(context, scope, trials=False)
    except StoreUnreachable as error:
        return without_store.read(context, scope, error)


def _with_slow_trials(reading: Reading) -> set[str]:
    return {answer.name for answer in reading.answers if answer.report.trials_under_way}


def _await_trials(context: CommandContext, reading: Reading, *, is_routine: bool) -> list[str]:
    """Waits for the trials that are under way. Returns warnings of unfinished ones, whose old outcomes are no good news."""
    slow = _with_slow_trials(reading)
    awaited = [member for member in reading.picture.cluster.members if member.name in slow]
    longest = context.budget(0 if is_routine else _ALL_TRIALS)
    answers = context.client.after_trials(
        awaited, budget=context.budget(_SLOW_TRIALS), longest=longest, is_routine=is_routine
    )
    return [
        f"{answer.name} has yet to try {answer.report.trials_left} of its databases; `pgctl doctor` waits for them"
        for answer in answers
        if answer.report.trials_left
    ]


def ask_members(
    context: CommandContext,
    cluster: Cluster,
    within: float = 3.0,
    *,
    trials: bool = False,
    is_routine: bool = False,
    poll_dcs: Callable[[], DcsPoll] | None = None,
) -> Reading:
    """Completes a reading of the DCS with what the members answer `within` so many seconds.

    `poll_dcs` takes the place of a poll of the DCS's servers for this cluster alone.
    """
    now = datetime.fromtimestamp(context.clock.wall(), UTC)  # just before the members are asked, to compare their clocks
    budget = context.budget(min(within, _FIRST_ANSWER) if trials else within)
    members = membership.with_silent(cluster)
    path = schema.with_trials(budget * _SHARE_OF_TRIALS, is_routine=is_routine) if trials else schema.DETAILED
    answers, servers = context.client.status_and_listening(members, budget=budget, path=path)
    has_tried = trials and any(answer.answered and not answer.patroni for answer in answers)
    if has_tried and any(each.lag.replay for each in pictures.draw(cluster, answers).members.values()):
        # Each member has read its position after its own trials, so the lag may be only the WAL of the time between.
        answering = [member for member, answer in zip(members, answers, strict=True) if answer.answered]
        polled = context.client.status(answering, budget=budget, path=schema.DETAILED_FOR_POLLS, keep_connections=False)
        again = {each.name: each for each in polled}
        answers = tuple(again.get(answer.name, answer) for answer in answers)
        servers |= listening(context.client, answering, polled)
    poll = poll_dcs() if poll_dcs else dcs_poll.poll_for_cluster(context, cluster.scope, within)
    age = context.clock.now() - poll.at
    return Reading(
        cluster.scope,
        now,
        cluster,
        None,
        answers,
        None,
        poll.etcd_members,
        servers,
        dcs_poll_age=age,
        dcs=poll.servers_for(cluster),
    )


def ask_clusters(context: CommandContext, clusters: Sequence[Cluster], *, quick: bool = False) -> list[Reading]:
    """Asks the members of clusters that were just read. `quick` is for a watch, which a lost host must not slow down."""
    within = 1.0 if quick else 3.0
    poll_dcs = dcs_poll.shared_poll(context, within) if len(clusters) > 1 else None
    ask = partial(_ask, context, within=within, poll_dcs=poll_dcs)
    readings = {each.scope: each for each in threads.as_completed(ask, clusters, "cluster", most=CLUSTERS_AT_ONCE)}
    return [readings[cluster.scope] for cluster in clusters]


def read_fleet(context: CommandContext, patterns: Sequence[str], *, trials: bool = False) -> Iterator[Reading | Unread]:
    """Yields for each matching cluster what `read` would return, the quickest first. Raises as `fleet.read` does."""

    def ask(entry: Entry | Unread) -> tuple[Entry, Reading, list[str]] | Unread:
        if isinstance(entry, Unread):
            return entry
        reading = ask_members(context, entry.cluster, trials=trials, is_routine=True, poll_dcs=poll_dcs)
        if not trials or not _with_slow_trials(reading):
            return entry, reading, []
        unfinished = _await_trials(context, reading, is_routine=True)
        return entry, ask_members(context, entry.cluster, poll_dcs=poll_dcs), unfinished

    _ = context.client  # made here, so that all threads share it
    poll_dcs = dcs_poll.shared_poll(context)
    entries = fleet.read(context, patterns, to_judge=True)
    if trials:  # a watch has none, and keeps its last screen meanwhile
        context.print_status("asking the members")
    for result in threads.as_completed(ask, entries, "cluster", most=CLUSTERS_AT_ONCE):
        if isinstance(result, Unread):
            yield result
            continue
        entry, reading, unfinished = result
        context.warn(*entry.warnings, *(f"{reading.scope}: {warning}" for warning in unfinished))
        yield reading


def _ask(context: CommandContext, cluster: Cluster, within: float, poll_dcs: Callable[[], DcsPoll] | None) -> Reading:
    try:
        return ask_members(context, cluster, within, poll_dcs=poll_dcs)
    except ConfigError:  # this user cannot call the members at all
        return Reading(cluster.scope, datetime.fromtimestamp(context.clock.wall(), UTC), cluster)
