"""Describes the restarts and switchovers that are scheduled or under way, and checks the scheduled switchover."""

from collections.abc import Iterator

from pgctl.model.failover import failover_checks, request_conflicts
from pgctl.model.members.member import Stage
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.values import json_values
from pgctl.primitives.units import show_list, show_moment
from pgctl.verdict.finding import Finding
from pgctl.verdict.reading import Reading


def _describe(request: FailoverRequest) -> str:
    kind = f"a switchover from {request.leader}" if request.switchover else "a requested failover"
    return f"{kind} to {request.destination or 'the best standby'}"


def _describe_scheduled_switchover(reading: Reading) -> str | None:
    request = reading.cluster.failover_request if reading.cluster else None
    if request is None or request.scheduled_at is None or request.scheduled_at <= reading.now:
        return None
    return f"{_describe(request)} at {show_moment(request.scheduled_at)}"


def _describe_scheduled_restarts(reading: Reading) -> list[str]:
    """Describes the scheduled restarts. Members that share a time and a condition are named together."""
    members_by_time: dict[str, list[str]] = {}
    for member in reading.picture.cluster.members:
        restart = member.scheduled_restart
        if restart is not None and restart.stage is not Stage.FAILED:
            at, _ = json_values.timestamp(restart.schedule)
            condition = ", if one is pending" if restart.restart_pending else ""
            time = show_moment(at) if at else restart.schedule
            members_by_time.setdefault(f"{time}{condition}", []).append(member.name)
    return [f"a restart of {show_list(sorted(names))} at {when}" for when, names in sorted(members_by_time.items())]


def lines(reading: Reading) -> Iterator[tuple[str, str]]:
    """Yields the lines that `pgctl status` and the status page show for work that is scheduled or under way."""
    planned = _describe_scheduled_restarts(reading)
    if switchover := _describe_scheduled_switchover(reading):
        planned.insert(0, switchover)
    if planned:
        yield "Scheduled", "; ".join(planned)
    if reading.cluster is not None and (request := request_conflicts.under_way(reading.cluster, reading.now)):
        yield "Under way", _describe(request)


def obstacles(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Warns if the scheduled switchover would be refused now. It stays scheduled: the obstacle may pass."""
    answers = reading.answer_by_name if any(answer.answered for answer in reading.answers) else None
    if rejections := failover_checks.rejections_when_due(cluster, reading.now, answers):
        reasons = "; ".join(rejection.own_text or rejection.text for rejection in rejections)
        hints = [rejection.hint for rejection in rejections if rejection.hint]
        evidence = " ".join((f"There is {_describe_scheduled_switchover(reading)}.", *hints))
        remedy = f"fix that before the switchover is due, or cancel it with `{reading.command('flush', 'switchover')}`"
        yield Finding(f"the scheduled switchover would fail now: {reasons}", evidence, remedy)
