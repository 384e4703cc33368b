"""Says whether an automatic failover would work now, who would be promoted, and what could be lost. Pure."""

from collections.abc import Sequence
from typing import NamedTuple

from pgctl.model.failover.failover_outcome import Outcome
from pgctl.model.failover.promotion_losses import Kind, Loss
from pgctl.primitives.units import show_bytes, show_duration, show_list
from pgctl.verdict import promises
from pgctl.verdict.observation import Seen
from pgctl.verdict.promises import Promise, Result
from pgctl.verdict.reading import Reading

_MOST_TOPICS = 2


class Failover(NamedTuple):
    """This names the candidates of an automatic failover, best first, and says whether it would lose nothing."""

    text: str
    candidates: tuple[str, ...] = ()
    lossless: bool = False


WITHOUT_ANSWERS = Failover(f"unknown: {promises.NO_ANSWERS}")


def failover(reading: Reading) -> Failover:
    """Predicts what an automatic failover would do if the leader's host were lost now, with all that runs on it."""
    results = promises.evaluate(reading)
    for condition, seen, why in results:
        if seen is Seen.UNKNOWN:
            return Failover(f"unknown: {why}")
        if seen is Seen.FAILS and condition.denial is not None:
            return Failover(condition.denial.format(why=why, leader=reading.last_leader))
    of_readiness = [result for result in results if result.condition.promise is Promise.READY]
    of_data = [result for result in results if result.condition.promise is Promise.NO_LOSS]
    caveats = " and ".join(result.why for result in of_readiness if result.seen is Seen.FAILS)
    text = f"{_describe_candidates(reading)} ({_describe_losses(reading, of_data)})"
    if caveats:
        text += f", but {caveats}"
    if topics := [result.condition.topic for result in promises.unchecked_assumptions(results)]:
        more = len(topics) - _MOST_TOPICS
        text += f"; not checked: {', '.join(topics[:_MOST_TOPICS])}{f' and {more} more' if more > 0 else ''}"
    return Failover(text, reading.outcome.candidates, lossless=all(result.seen is Seen.HOLDS for result in of_data))


def _describe_candidates(reading: Reading) -> str:
    outcome = reading.outcome
    wal_source = f" with the last WAL of {outcome.source}" if outcome.source else ""
    awaited = f", unless {' or '.join(outcome.awaited)} comes up with more WAL" if outcome.awaited else ""
    ready = f"ready, to {' or '.join(outcome.candidates)}{wal_source}{awaited}"
    if unheard := [
        name for name in outcome.candidates if name in reading.answer_by_name and not reading.answer_by_name[name].answered
    ]:
        ready += (
            f", by what {show_list(unheard)} told the DCS up to {show_duration(reading.picture.cluster.settings.ttl)} ago"
        )
    return ready


def _known_loss(reading: Reading, outcome: Outcome) -> int:
    """Returns the bytes that the winner is known to lack. The election may have compared positions of different ages."""
    lag = reading.picture.members[outcome.source or outcome.candidates[0]].lag
    return min(outcome.behind, max(lag.receive or 0, lag.at_least))


def _describe_losses(reading: Reading, of_data: Sequence[Result]) -> str:
    """Says what the failover could lose."""
    failed = {result.condition: result.why for result in of_data if result.seen is Seen.FAILS}
    if not failed:
        return "synchronous: no data loss" if all(result.seen is Seen.HOLDS for result in of_data) else "synchronous"
    keeps_commits = promises.SYNCHRONOUS not in failed and promises.COMMITS_WAIT not in failed
    behind = _known_loss(reading, reading.outcome)
    clauses = ", and ".join(_describe_loss(loss, behind) for loss in promises.losses(reading, keeps_commits=keeps_commits))
    if keeps_commits:
        return f"synchronous, but {clauses}"
    if reading.picture.cluster.synchronous and promises.COMMITS_WAIT in failed:
        return f"{failed[promises.COMMITS_WAIT]}: {clauses}"
    return f"asynchronous: {clauses}"


def _describe_loss(loss: Loss, behind: int) -> str:
    if loss.kind is Kind.COMMITS and behind:
        return f"{show_bytes(behind)} of WAL would be lost"
    return "unlogged tables are emptied" if loss.kind is Kind.UNLOGGED_ROWS else f"{loss.what} may be lost"
