"""A switchover that is scheduled for later: when it is due, and whether it would work. Pure."""

from collections.abc import Iterator
from datetime import UTC

from pgctl.model import failover_checks
from pgctl.model.cluster import Cluster
from pgctl.verdict.reading import Fact, Reading


def _describe(reading: Reading) -> str | None:
    request = reading.cluster.failover_request if reading.cluster else None
    if request is None or request.scheduled_at is None or request.scheduled_at <= reading.now:
        return None
    due = request.scheduled_at.astimezone(UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
    return f"a switchover from {request.leader} to {request.candidate or 'the best standby'} at {due}"


def lines(reading: Reading) -> Iterator[tuple[str, str]]:
    """Yields the line of `pgctl status` for a scheduled switchover."""
    if (switchover := _describe(reading)) is not None:
        yield "Scheduled", switchover


def obstacles(cluster: Cluster, reading: Reading) -> Iterator[Fact]:
    """Warns if the scheduled switchover would be refused now. It stays scheduled: the obstacle may pass."""
    answers = reading.by_name if any(answer.body for answer in reading.answers) else None
    if rejections := failover_checks.against_scheduled(cluster, reading.now, answers):
        reasons = "; ".join(each.own_text or each.text for each in rejections)
        evidence = " ".join(filter(None, (f"There is {_describe(reading)}.", *(each.hint for each in rejections))))
        remedy = f"fix that before the switchover is due, or cancel it: {reading.command('flush', 'switchover')}"
        yield Fact(f"the scheduled switchover would fail now: {reasons}", evidence, remedy)
