"""Takes one member out of service, and puts it back. Each step may be repeated, so a command continues after Ctrl-C.

The mark is stored first, and reserves the drain. The member's agent then publishes tags, and the existing rules do the rest.
"""

from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from typing import Any

from pgctl.cli.context import CommandContext
from pgctl.cli.doctor import survey
from pgctl.cli.operations import members as member_operations
from pgctl.cli.operations import outcome, switchover
from pgctl.cli.operations.members import MemberResult, RequestOutcome
from pgctl.dcs.store import Rejected
from pgctl.model import agent_advice, membership
from pgctl.model.cluster import Cluster
from pgctl.model.drains import Drain
from pgctl.model.failover_request import FailoverRequest
from pgctl.model.member import Member
from pgctl.model.values.proxy import READ_CHECK
from pgctl.primitives.errors import ExitCode, OutcomeUnknown, PgctlError, RequestRefused
from pgctl.primitives.units import Seconds, show_count, show_duration, show_list
from pgctl.rest import operations
from pgctl.rest.operation import Operation, Q
from pgctl.rest.operations import DRAINS_CHANGED, BeginDrain, Clients, EndSessions, NamedMember
from pgctl.verdict import drained, judge, reboot
from pgctl.verdict.reading import Reading

_STEP_WITHIN = 120.0
_POLL_INTERVAL = Seconds(0.5)
_BALANCERS_WITHIN = 480.0
"""Seconds. The agent waits for at most twelve checks of a load balancer, which are at most 35 s apart."""
_IDLE_FIRST = 3.0
"""For so many seconds only idle sessions are ended, because a pooler replaces those without an error for its client."""
_ATTEMPTS = 5
"""So often a mark is written while other drains change the key."""
_CONTENDED = "other drains keep beginning or ending"


def check(context: CommandContext, scope: str, name: str, planned: tuple[str, ...] = ()) -> Reading:
    """Returns the reading by which the cluster can spare the member, beside the `planned` ones. Raises PgctlError."""
    reading = survey.read(context, scope)
    if reading.store_error is not None:
        raise reading.store_error
    cluster = reading.picture.cluster
    refused = f"{name} of {scope} cannot be drained"
    answer = reading.by_name.get(name)
    if name not in cluster.drains or (answer is not None and answer.answered and answer.patroni):
        if answer is None or not answer.answered:
            raise RequestRefused(refused, detail=f"its agent does not answer ({answer.problem if answer else 'it is gone'})")
        request = BeginDrain(name, 1, tuple(cluster.drains), dry_run=True)
        result = member_operations.call(context, _member(cluster, name), operations.BEGIN_DRAIN, request)
        if answer.patroni or result.is_unsupported:
            program = "Patroni" if answer.patroni else "an older release of pgctl"
            hint = "Set the tags nofailover, nosync and noloadbalance in its file and reload it, or update its agent."
            raise RequestRefused(refused, detail=f"it runs {program}, which does not know drains", hint=hint)
        if result.status != DRAINS_CHANGED:
            _require(result, refused)
    with_planned = cluster._replace(drains={**dict.fromkeys(planned, Drain()), **cluster.drains})
    if reasons := _blockers(context, replace(reading, cluster=with_planned), name):
        raise RequestRefused(refused, detail="; ".join(reasons), hint=f"`{reading.command('status')}` says more.")
    return reading


def _blockers(context: CommandContext, reading: Reading, name: str) -> tuple[str, ...]:
    unread = (reboot.VOTES_UNREAD,) if context.own_etcd and not reading.votes else ()
    return (*reboot.drain_blockers(reading, name), *unread)


def drain(context: CommandContext, scope: str, name: str, seconds: float, grace: float) -> str:
    """Returns a sentence once the member's host may go down. Raises PgctlError."""
    reading = _reserve(context, scope, name, seconds)
    before = reading.picture.cluster
    if before.leader_name == name:
        _switch_over(context, reading, name)
    try:
        is_down_already = name in before.drains and not _answers(reading, name)
        if not is_down_already:
            _await(context, scope, partial(_role_left, name))
            _send_clients_away(context, before, name, grace)
        # The cluster may have lost another member meanwhile.
        reading = _read(context, scope)
        if reasons := _blockers(context, reading, name):
            raise PgctlError(f"the host of {name} must stay up", detail="; ".join(reasons))
    except PgctlError as error:
        error.hint = context.if_interrupted
        raise
    return f"{name} of {scope} is drained for {show_duration(seconds)}. The cluster no longer needs its host."


def _reserve(context: CommandContext, scope: str, name: str, seconds: float) -> Reading:
    """Stores the mark, and returns the reading before it. If another drain comes first, the cluster is judged again."""
    for _ in range(_ATTEMPTS):
        reading = check(context, scope, name)
        cluster = reading.picture.cluster
        context.if_interrupted = f"Run the same command again to continue, or `{reading.command('undrain', name)}`."
        result = _send(context, cluster, name, operations.BEGIN_DRAIN, BeginDrain(name, seconds, tuple(cluster.drains)))
        if result.status != DRAINS_CHANGED:
            _require(result, f"{name} of {scope} cannot be drained")
            return reading
    raise RequestRefused(_CONTENDED, hint="Try again.")


def _switch_over(context: CommandContext, reading: Reading, name: str) -> None:
    """Moves the primary away. If that is known to have failed, the member is in service as before."""
    cluster = context.read_cluster(reading.scope)
    result = switchover.run(context, cluster, FailoverRequest(name), reading.by_name)
    problem = switchover.describe(cluster.scope, "switchover", result)
    if result.code is ExitCode.UNKNOWN:
        raise OutcomeUnknown(problem, hint=context.if_interrupted)
    if result.code is not ExitCode.DONE:
        _remove_mark(context, cluster.scope, name)
        raise PgctlError(f"{name} of {cluster.scope} was not drained", detail=problem)
    if unseen := outcome.await_service(context, cluster):
        raise OutcomeUnknown(f"the command stopped waiting, because {unseen}", hint=context.if_interrupted)


def _role_left(name: str, reading: Reading) -> str | None:
    """Returns which role the member has yet to give up, or None. Raises PgctlError if it is not going to."""
    cluster = reading.picture.cluster
    member = cluster.member(name)
    if name not in cluster.drains:
        raise PgctlError(f"another user has ended the drain of {name}")
    if cluster.leader_name == name:
        raise PgctlError(f"{name} has become the leader meanwhile")
    if member is None or not member.drained:
        return f"the agent of {name} has not applied the drain"
    leader = reading.by_name.get(reading.last_leader)
    senders = leader.report.replication if leader else None
    confirms = any(each.application_name == name and each.sync_state in ("sync", "quorum") for each in senders or ())
    if cluster.synchronous and (cluster.sync.lists(name) or confirms):
        return f"{name} is still a synchronous standby"
    return "no other standby is synchronous yet" if outcome.lacks_synchronous_standby(cluster) else None


def _send_clients_away(context: CommandContext, cluster: Cluster, name: str, grace: float) -> None:
    """Ends the member's sessions. Only then does the virtual address leave, because that cuts the sessions through it."""

    def end_sessions(request: EndSessions) -> Clients:
        problem = f"could not end the sessions on {name}"
        member = _member(cluster, name)
        clients = member_operations.ask(context, member, operations.END_SESSIONS, request, otherwise=problem)
        cut.update(clients.cut)
        return clients

    cut: set[int] = set()
    context.print_progress(name, "it gets no new readers, and is not promoted or synchronous")
    deadline = context.deadline(_BALANCERS_WITHIN)
    while (clients := end_sessions(EndSessions(after_balancers=True))).balancers:
        awaited = f"the load balancer at {show_list(clients.balancers)}"
        if context.clock.now() >= deadline:
            raise OutcomeUnknown(f"the command stopped waiting for {awaited}")
        context.print_progress(name, f"waiting until {awaited} has noticed")
        context.clock.sleep(_POLL_INTERVAL)
    if clients.balancers is None:
        context.warn(f"the agent of {name} is too old to observe load balancers: they may send readers for some more checks")
    began = context.clock.now()
    deadline = context.deadline(grace + _STEP_WITHIN)
    while clients.left:
        if context.clock.now() >= deadline:
            raise OutcomeUnknown(f"the command stopped waiting for {show_count(clients.left, 'session')} on {name}")
        context.print_progress(name, f"waiting up to {show_duration(grace)} for {show_count(clients.left, 'session')}")
        context.clock.sleep(_POLL_INTERVAL)
        waited = context.clock.now() - began
        clients = end_sessions(EndSessions(in_use=waited >= grace, just_begun=waited >= _IDLE_FIRST, grace=grace))
    context.warn(*_casualties(name, clients, len(cut)))
    _change_mark(context, cluster, name, operations.COMPLETE_DRAIN)
    if clients.holds_address:
        stays = f"pgctl-proxy.service on {name} has not given up the virtual address"
        _await(context, cluster.scope, lambda _: stays if end_sessions(EndSessions()).holds_address else None)
        _await(context, cluster.scope, partial(_address_untaken, name))
        context.print_progress(name, "the virtual address has left its host")


def _casualties(name: str, clients: Clients, cut: int) -> Iterator[str]:
    """Yields a warning for each way in which clients have lost work."""
    if cut:
        yield (
            f"{show_count(cut, 'transaction')} on {name} outlasted the connection: a load balancer or the client closed it. "
            "HAProxy does that with `on-marked-down shutdown-sessions`, whatever --grace says"
        )
    if long := clients.interrupted - clients.short:
        yield f"{show_count(long, 'transaction')} on {name} outlasted --grace, and had to be ended"
    if clients.short:
        yield f"{show_count(clients.short, 'transaction')} on {name} began during --grace, and had to be ended with it"


def _address_untaken(name: str, reading: Reading) -> str | None:
    """Returns a reason while no other host has the virtual address. One whose agent does not answer may have it."""
    proxy = reading.picture.cluster.settings.proxy
    others = [each for each in (proxy.hosts if proxy else ()) if each != name]
    is_taken = any(not _answers(reading, each) or reading.by_name[each].report.holds_address for each in others)
    return None if is_taken or not others else "no other host has taken the virtual address"


def undrain(context: CommandContext, scope: str, name: str, *, wait: bool) -> str:
    """Returns a sentence once the member is in service, or without `wait` once the mark is gone. Raises PgctlError."""
    cluster = context.read_cluster(scope)
    if name in cluster.drains:
        if wait:  # a host that still boots must get no readers, and raise no alert
            hint = f"{name} stays drained. Try again, or end the drain at once with --no-wait."
            _await(context, scope, partial(_still_absent, name), hint)
        context.sent_requests.append(f"end of the drain of {name}")
        _remove_mark(context, scope, name)
    result = f"{name} of {scope} is {'no longer' if name in cluster.drains else 'not'} drained"
    if not wait:
        return f"{result}."
    reading = _await(context, scope, partial(_not_serving, context, name), f"{result}. `pgctl status` says more.")
    leader = reading.picture.cluster.leader_name
    if leader is None:
        return f"{result}. The cluster has no leader: `{reading.command('status')}` says how it gets one."
    return f"{result}, and is {'the leader' if leader == name else 'in service'}."


def _still_absent(name: str, reading: Reading) -> str | None:
    """Returns what of the member's host is not back yet. A cluster that is down may need the member as it is."""
    verdict = judge.judge(replace(reading, cluster=reading.picture.cluster._replace(drains={})))
    if verdict.level is judge.Level.DOWN or name == reading.last_leader:
        return None
    if not _answers(reading, name):
        return f"{name} is unreachable"
    if reading.by_name[name].may_lead_in:
        return f"{name} has just booted, and may not take over yet"
    of_absence = (each for each in verdict.needs_person if each.check in drained.OF_ABSENCE)
    return next((each.problem for each in of_absence if each.member == name), None)


def _not_serving(context: CommandContext, name: str, reading: Reading) -> str | None:
    """Returns what the member does not do yet, of all that its own configuration allows."""
    cluster = reading.picture.cluster
    member = cluster.member(name)
    if member is None or not _answers(reading, name):
        return f"{name} is unreachable"
    if member.drained:
        return f"the agent of {name} has not ended the drain"
    if cluster.leader is None:
        return "there is no leader yet" if reading.outcome.candidates and not cluster.settings.pause else None
    if cluster.leader_name == name:
        return None if membership.is_leading(member) else f"the server of {name} does not serve"
    if reading.picture.members[name].expected.is_to_stream and not membership.is_streaming(member):
        return f"{name} does not stream"
    if not member.tags.noloadbalance and not reading.by_name[name].report.replay_delayed:
        (answer,) = context.client.call_all([member_operations.get(member, READ_CHECK)], budget=context.budget(3.0))
        if answer.response is None or answer.response.status != 200:
            return f"{name} does not pass the health check for reads"
    return "no standby is synchronous yet" if outcome.lacks_synchronous_standby(cluster) else None


def _read(context: CommandContext, scope: str) -> Reading:
    return survey.with_answers(context, context.read_keys(scope))


def _answers(reading: Reading, name: str) -> bool:
    return name in reading.by_name and reading.by_name[name].answered


def _member(cluster: Cluster, name: str) -> Member:
    return next(each for each in membership.with_silent(cluster) if each.name == name)


def _await(context: CommandContext, scope: str, missing: Callable[[Reading], str | None], hint: str = "") -> Reading:
    """Returns the first reading in which nothing is `missing`. Raises OutcomeUnknown when the time is up."""
    deadline = context.deadline(_STEP_WITHIN)
    while why := missing(reading := _read(context, scope)):
        context.print_status(f"waiting, because {why}")
        context.clock.sleep(_POLL_INTERVAL)
        if context.clock.now() + _POLL_INTERVAL >= deadline:
            raise OutcomeUnknown(f"the command stopped waiting, because {why}", hint=hint)
    return reading


def _change_mark(context: CommandContext, cluster: Cluster, name: str, operation: Operation[NamedMember, str]) -> None:
    for _ in range(_ATTEMPTS):
        result = _send(context, cluster, name, operation, NamedMember(name))
        if result.status != DRAINS_CHANGED:
            return _require(result, f"could not change the drain of {name}")
    raise RequestRefused(_CONTENDED, hint="Try again.")


def _remove_mark(context: CommandContext, scope: str, name: str) -> None:
    """Removes the mark through an agent, or else in the DCS itself: all members may be down, or run Patroni again."""
    for _ in range(_ATTEMPTS):
        cluster = context.read_cluster(scope)
        result = _send(context, cluster, name, operations.END_DRAIN, NamedMember(name))
        is_denied = result.status in (401, 403) and agent_advice.programs(cluster, result.member) != (agent_advice.PATRONI,)
        if result.outcome is RequestOutcome.DONE or is_denied or context.relayed_store is not None:
            if result.status != DRAINS_CHANGED:
                return _require(result, f"could not end the drain of {name}")
        elif not isinstance(context.store(scope).change_drain(cluster, name, None, budget=context.budget()), Rejected):
            return None
    raise RequestRefused(_CONTENDED, hint="Try again.")


def _send(context: CommandContext, cluster: Cluster, name: str, operation: Operation[Q, Any], request: Q) -> MemberResult:
    """Asks the member's own agent, or else the first one that is reached and knows drains."""
    failure = MemberResult(name, RequestOutcome.UNREACHABLE, "no agent answers that knows drains")
    for member in sorted(cluster.members, key=lambda each: each.name != name):
        result = member_operations.call(context, member, operation, request)
        if result.status == 401:  # Patroni knows no access files
            failure = result
        elif result.outcome is not RequestOutcome.UNREACHABLE and not result.is_unsupported:
            return result
    return failure


def _require(result: MemberResult, problem: str) -> None:
    if result.outcome is RequestOutcome.UNKNOWN:
        raise OutcomeUnknown(f"{result.member} did not answer", detail=result.text, hint="`pgctl list` shows the drains.")
    if result.outcome is not RequestOutcome.DONE:
        raise RequestRefused(problem, detail=result.text)
