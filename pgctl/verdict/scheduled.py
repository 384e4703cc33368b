"""A switchover that is scheduled or under way: what it will do, and whether a scheduled one would work. Pure."""

from collections.abc import Iterator

from pgctl.model import failover_checks, request_conflicts
from pgctl.model.cluster import Cluster
from pgctl.model.failover_request import FailoverRequest
from pgctl.primitives.units import show_moment
from pgctl.verdict.finding import Finding
from pgctl.verdict.reading import Reading


def _describe(request: FailoverRequest) -> str:
    kind = f"a switchover from {request.leader}" if request.switchover else "a requested failover"
    return f"{kind} to {request.destination or 'the best standby'}"


def _scheduled(reading: Reading) -> str | None:
    request = reading.cluster.failover_request if reading.cluster else None
    if request is None or request.scheduled_at is None or request.scheduled_at <= reading.now:
        return None
    return f"{_describe(request)} at {show_moment(request.scheduled_at)}"


def lines(reading: Reading) -> Iterator[tuple[str, str]]:
    """Yields the line that `pgctl status` and the status page show for a switchover that is scheduled or under way."""
    if (switchover := _scheduled(reading)) is not None:
        yield "Scheduled", switchover
    if reading.cluster is not None and (request := request_conflicts.under_way(reading.cluster, reading.now)):
        yield "Under way", _describe(request)


def obstacles(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Warns if the scheduled switchover would be refused now. It stays scheduled: the obstacle may pass."""
    answers = reading.by_name if any(answer.answered for answer in reading.answers) else None
    if rejections := failover_checks.against_scheduled(cluster, reading.now, answers):
        reasons = "; ".join(each.own_text or each.text for each in rejections)
        evidence = " ".join(filter(None, (f"There is {_scheduled(reading)}.", *(each.hint for each in rejections))))
        remedy = f"fix that before the switchover is due, or cancel it with `{reading.command('flush', 'switchover')}`"
        yield Finding(f"the scheduled switchover would fail now: {reasons}", evidence, remedy)
