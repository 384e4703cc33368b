"""This module has the calls to members that run in other threads, and the ways to wait for several of them."""

from collections.abc import Callable, Sequence

from pgctl.model.reports.peer_status import PeerStatus
from pgctl.primitives.clock import Clock
from pgctl.primitives.threads import Call
from pgctl.primitives.units import Seconds
from pgctl.rest.calls import ApiCall, CallResult, peer_status

_SHORTEST_POLL_S = 0.002


class PendingCall:
    """A call that runs in another thread."""

    def __init__(self, call: ApiCall, send: Callable[[], CallResult]) -> None:
        self.call = call
        self._sending: Call[CallResult] | CallResult
        """The running call, or its failure if it could not be started."""
        try:
            self._sending = Call(send, "member")
        except RuntimeError as error:  # no thread can be created
            self._sending = CallResult(call, problem=str(error))

    def answer(self, wait: Seconds) -> CallResult | None:
        """Returns the call's result, or None if it does not come within `wait`."""
        if isinstance(self._sending, CallResult):
            return self._sending
        return self._sending.result() if self._sending.ended.wait(wait) else None


def required(pending_calls: Sequence[PendingCall], optional: frozenset[str]) -> Sequence[PendingCall]:
    """Returns the calls that get the whole budget. If all members are optional, all calls do."""
    return [pending for pending in pending_calls if pending.call.name not in optional] or pending_calls


def await_results(clock: Clock, pending_calls: Sequence[PendingCall], deadline: float) -> list[CallResult | None]:
    """Returns the result of each call, or None for one that has not ended by the deadline."""
    return [pending.answer(Seconds(max(0.0, deadline - clock.now()))) for pending in pending_calls]


def await_enough(
    clock: Clock,
    calls: Sequence[ApiCall],
    pending_calls: Sequence[PendingCall],
    deadline: float,
    are_enough: Callable[[tuple[PeerStatus, ...]], bool],
    optional: frozenset[str],
) -> tuple[PeerStatus, ...] | None:
    """Returns a status for each of `calls` as soon as they are enough, or None once no required call is open."""
    began = clock.now()
    required_calls = required(pending_calls, optional)
    unneeded = (CallResult(call, problem="its answer was not needed", is_cut_short=True) for call in calls)
    statuses = {result.call.name: peer_status(result) for result in unneeded}
    open_calls = list(pending_calls)
    is_first_look = True
    while (now := clock.now()) < deadline:
        ended = {pending: result for pending in open_calls if (result := pending.answer(Seconds(0)))}
        statuses |= {pending.call.name: peer_status(result) for pending, result in ended.items()}
        if (ended or is_first_look) and are_enough(tuple(statuses.values())):
            return tuple(statuses.values())
        is_first_look = False
        open_calls = [pending for pending in open_calls if pending not in ended]
        awaited = next((pending for pending in open_calls if pending in required_calls), None)
        if awaited is None:
            break
        # Another call may end first. That is noticed with a delay of a fifth of its time at most.
        awaited.answer(Seconds(min(max(_SHORTEST_POLL_S, (now - began) / 5), deadline - now)))
    return None
