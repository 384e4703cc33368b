"""Says whether an automatic failover would work now, who would be promoted, and what could be lost. Pure.

The forecast is one sentence, made from the conditions in `promises`. Each condition belongs to one of two promises: that a
failover is ready, or that it loses no data. An example is "ready, to db2 (synchronous: no data loss)".
"""

from collections.abc import Sequence
from typing import NamedTuple

from pgctl.model.failover.failover_outcome import Outcome
from pgctl.model.failover.promotion_losses import Kind, Loss
from pgctl.primitives.units import show_bytes, show_duration, show_list
from pgctl.verdict import promises
from pgctl.verdict.observation import Seen
from pgctl.verdict.promises import Promise, Result
from pgctl.verdict.reading import Reading

_MAX_TOPICS = 2
"""The forecast names at most this many conditions that were not checked, and only counts the others."""


class Failover(NamedTuple):
    """The forecast of an automatic failover: its sentence, its candidates (best first), and whether it is lossless."""

    text: str
    candidates: tuple[str, ...] = ()
    lossless: bool = False


def failover(reading: Reading) -> Failover:
    """Predicts what an automatic failover would do if the leader's host were lost now, with all that runs on it."""
    results = promises.evaluate(reading)
    for condition, seen, why in results:
        if seen is Seen.UNKNOWN:
            return Failover(f"unknown: {why}")
        # A condition has a `denial` if no failover is possible without it. That text is then the whole forecast.
        if seen is Seen.FAILS and condition.denial is not None:
            return Failover(condition.denial.format(why=why, leader=reading.last_leader))
    readiness_results = [result for result in results if result.condition.promise is Promise.READY]
    data_loss_results = [result for result in results if result.condition.promise is Promise.NO_LOSS]
    caveats = " and ".join(result.why for result in readiness_results if result.seen is Seen.FAILS)
    commits_would_wait = any(result.condition is promises.STRICT and result.seen is Seen.FAILS for result in results)
    readiness = "possible" if commits_would_wait else "ready"
    text = f"{readiness}, {_describe_candidates(reading)} ({_describe_losses(reading, data_loss_results)})"
    if caveats:
        text += f", but {caveats}"
    if topics := [result.condition.topic for result in promises.unchecked_assumptions(results)]:
        text += f"; not checked: {_list_topics(topics)}"
    lossless = all(result.seen is Seen.HOLDS for result in data_loss_results)
    return Failover(text, reading.outcome.candidates, lossless=lossless)


def _list_topics(topics: Sequence[str]) -> str:
    """Names the first topics and counts the others, as in "slots, hazards and 2 more"."""
    named = ", ".join(topics[:_MAX_TOPICS])
    return f"{named} and {len(topics) - _MAX_TOPICS} more" if len(topics) > _MAX_TOPICS else named


def _describe_candidates(reading: Reading) -> str:
    """Says which standbys could be promoted, as in "to db2 or db3"."""
    outcome = reading.outcome
    text = f"to {' or '.join(outcome.candidates)}"
    if outcome.source:
        text += f" with the last WAL of {outcome.source}"
    if outcome.awaited:
        text += f", unless {' or '.join(outcome.awaited)} comes up with more WAL"
    answers = reading.answer_by_name
    if unreachable := [name for name in outcome.candidates if name in answers and not answers[name].answered]:
        ttl = show_duration(reading.picture.cluster.settings.ttl)
        text += f", by what {show_list(unreachable)} told the DCS up to {ttl} ago"
    return text


def _bytes_known_lost(reading: Reading, outcome: Outcome) -> int:
    """Returns the bytes of WAL that the best candidate is known to lack.

    The election may have compared positions of different ages, so its figure is capped by the measured lag.
    """
    lag = reading.picture.members[outcome.source or outcome.candidates[0]].lag
    return min(outcome.behind, max(lag.receive or 0, lag.at_least))


def _describe_losses(reading: Reading, data_loss_results: Sequence[Result]) -> str:
    """Says what the failover could lose."""
    failed = {result.condition: result.why for result in data_loss_results if result.seen is Seen.FAILS}
    if not failed:
        return (
            "synchronous: no data loss" if all(result.seen is Seen.HOLDS for result in data_loss_results) else "synchronous"
        )
    # Even if every commit survives, other things may not, such as the rows of unlogged tables.
    keeps_commits = promises.SYNCHRONOUS not in failed and promises.COMMITS_WAIT not in failed
    lost_bytes = _bytes_known_lost(reading, reading.outcome)
    clauses = ", and ".join(
        _describe_loss(loss, lost_bytes) for loss in promises.losses(reading, keeps_commits=keeps_commits)
    )
    if keeps_commits:
        return f"synchronous, but {clauses}"
    if reading.picture.cluster.synchronous and promises.COMMITS_WAIT in failed:
        return f"{failed[promises.COMMITS_WAIT]}: {clauses}"
    return f"asynchronous: {clauses}"


def _describe_loss(loss: Loss, lost_bytes: int) -> str:
    if loss.kind is Kind.COMMITS and lost_bytes:
        return f"{show_bytes(lost_bytes)} of WAL would be lost"
    return "unlogged tables are emptied" if loss.kind is Kind.UNLOGGED_ROWS else f"{loss.what} may be lost"
