"""This module carries out the steps of a `procedure`: it reads the cluster, sends requests, waits, and shows progress.

A *procedure* is a function that chooses the next `Step`. A step has a precondition, a request, and an end condition. Each
condition is called with an `Observation` of the cluster, and returns a `Wait` for as long as it does not hold.

Every wait for a cluster goes through the runner, which outlasts an outage of the DCS. It tells the outbox what each request
is for, and how it has ended. It decides nothing.
"""

import shlex
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace

from pgctl.cli.changes.record import Change
from pgctl.cli.context import CommandContext
from pgctl.cli.doctor import dcs_poll, survey
from pgctl.cli.procedures import member_operations
from pgctl.cli.procedures.procedure import Again, Detail, Observation, Procedure, R, SentRequest, Sources, Step, TimeUp, Wait
from pgctl.model.members.member import Member
from pgctl.model.overview import restarts
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import StoreUnreachable, TimeIsUp
from pgctl.primitives.units import Seconds
from pgctl.rest.pending import PendingCall
from pgctl.verdict.reading import Reading

# A change in the DCS is noticed at once, but the members' answers have to be polled. Most waits are short, so the runner
# polls fast for the first seconds of a wait.
_FAST_POLL_INTERVAL = Seconds(0.25)
_SLOW_POLL_INTERVAL = Seconds(1.0)
_FAST_POLL_PERIOD = 5.0

Phases = Callable[[Observation], Mapping[str, str]]
"""Returns a sentence for each phase that has been reached, by the phase's name."""


class Runner:
    """This is one run of a procedure on one cluster. `seen` is its latest observation."""

    def __init__(self, context: CommandContext, cluster: Cluster, answers: Iterable[PeerStatus] = ()) -> None:
        """Begins with what the command has read already."""
        self._context = context
        time_limit = None if context.options.timeout is None else context.deadline()
        reading = Reading(cluster.scope, self._context.utc_time(), cluster, answers=tuple(answers))
        self.seen = Observation(reading, context.clock.now(), time_limit)
        self._last_sources: Sources | None = None
        self._began = self.seen.now
        self._printed_phases: set[str] = set()

    def run(
        self, procedure: Procedure[R], report: Callable[[R], None] = lambda _: None, detail: Detail = Detail.STATUSES
    ) -> list[R]:
        """Takes the steps that the procedure chooses, calls `report` with each result, and returns all results.

        While a precondition waits, the step is chosen again from each reading, so it is always one for the present cluster.
        """
        results: list[R] = []

        def choose_step(seen: Observation) -> Wait | tuple[Step[R], R | None] | None:
            """Returns the next step, with its result if its precondition rules it out. None means that all are done."""
            if (step := procedure(seen, results)) is None:
                return None
            obstacle = step.precondition(seen)
            return obstacle if isinstance(obstacle, Wait) else (step, obstacle)

        while (choice := self._poll(self._with_restart_tracking(choose_step), lambda: Sources(detail))) is not None:
            result = self._record(*choice)
            if isinstance(result, Again):
                self._show_wait(result.wait)
                self._context.clock.sleep(_FAST_POLL_INTERVAL)
                continue
            self.seen = replace(self.seen, waits={})  # the next step's waits begin anew
            results.append(result)
            report(result)
        return results

    def wait(
        self,
        condition: Callable[[Observation], Wait | R],
        detail: Detail = Detail.STATUSES,
        explained: Sequence[Member] = (),
        phases: Phases = lambda _: {},
    ) -> R:
        """Reads the cluster until the condition gives a result, and returns that.

        Each of the `phases` is printed once in all waits of this runner, with the seconds since the runner began.
        """
        condition = self._with_phases(self._with_restart_tracking(condition), phases, self._began, self._printed_phases)
        result = self._poll(condition, lambda: Sources(detail, explained))
        self.seen = replace(self.seen, waits={})
        return result

    def wait_until(
        self, missing: Callable[[Cluster], str | None], patience: float, phases: Phases = lambda _: {}
    ) -> Cluster | TimeUp:
        """Returns the keys once `missing` finds nothing missing in them. --timeout replaces `patience`.

        `missing` returns a clause such as "db2 does not stream". It is called only with keys that were just read.
        """

        def condition(seen: Observation) -> Wait | TimeUp | Cluster:
            reason = seen.dcs_problem or missing(seen.keys)
            return seen.keys if reason is None else seen.wait("keys", reason, patience)

        return self.wait(condition, Detail.KEYS, phases=phases)

    def print_phase(self, sentence: str) -> None:
        """Prints what the command itself has done between two waits, as one more of their phases."""
        self._context.print_message(_phase_line(self._context.clock.now() - self._began, sentence))

    def take(self, step: Step[R]) -> R:
        """Carries out a single step, and returns its result. It skips the precondition, which the command has checked."""
        result = self._record(step)
        assert not isinstance(result, Again), "only `run` can choose again"
        return result

    def _record(self, step: Step[R], ruled_out_with: R | None = None) -> R | Again:
        """Carries the step out, unless its precondition has given its result, and records what became of its change."""
        outbox = self._context.outbox
        change = step.change(self.seen)
        if change is None:
            return self._carry_out(step, change) if ruled_out_with is None else ruled_out_with
        with outbox.requesting(change, step.premises(self.seen)):
            result = self._carry_out(step, change) if ruled_out_with is None else ruled_out_with
            if outcome := (result.outcome, result.wait.reason) if isinstance(result, Again) else step.outcome(result):
                outbox.observe(*outcome)
        return result

    def _carry_out(self, step: Step[R], change: Change | None) -> R | Again:
        """Sends the step's request, and polls until its end condition gives a result. Each phase is printed once."""
        context = self._context
        if change is not None:
            context.print_status(f"waiting for {change.title}")
        self._advise_withdrawal(step, change, request=None)
        sent_at = context.clock.now()
        answers_or_call = step.send(context, self.seen)
        answers = () if isinstance(answers_or_call, PendingCall) else answers_or_call
        request = SentRequest(sent_at, self.seen.reading, answers, was_answered_at_once=bool(answers))

        def collect_answer_and_choose_sources() -> Sources:
            """Stores a pending call's answer in `request` once it has come, and returns what is to be read next."""
            nonlocal request
            # The answer is taken before the reading, so that the reading is never the older of the two.
            if isinstance(answers_or_call, PendingCall) and (answer := answers_or_call.answer(Seconds(0.001))) is not None:
                request = request._replace(answers=(member_operations.read_answer(answer),))
            return step.sources(self.seen, request)

        def check_end(seen: Observation) -> Wait | Again | R:
            self._advise_withdrawal(step, change, request)
            return step.end(seen, request)

        condition = self._with_phases(check_end, lambda seen: step.phases(seen, request), sent_at, set())
        return self._poll(condition, collect_answer_and_choose_sources)

    def _with_phases(
        self, condition: Callable[[Observation], R], phases: Phases, began: float, printed_phases: set[str]
    ) -> Callable[[Observation], R]:
        """Wraps a condition so that each new phase is printed first, with the seconds since `began`."""

        def print_and_check(seen: Observation) -> R:
            for key, sentence in phases(seen).items():
                if key not in printed_phases:
                    printed_phases.add(key)
                    self._context.print_message(_phase_line(seen.now - began, sentence))
            return condition(seen)

        return print_and_check

    def _with_restart_tracking(self, condition: Callable[[Observation], R]) -> Callable[[Observation], R]:
        """Wraps a condition so that each observation first records which members are restarting, and which lack a stream.

        It is used only while no request of this run is under way, so somebody else has requested these restarts.
        """

        def note_and_check(seen: Observation) -> R:
            restarted = seen.restarted | restarts.restarting_members(seen.picture.cluster)
            streaming = {standby.name for standby in seen.picture.standbys if standby.streams}
            without_stream = (seen.without_stream - streaming).union(set(seen.picture.lacking_stream) - restarted)
            self.seen = replace(seen, restarted=restarted, without_stream=without_stream)
            return condition(self.seen)

        return note_and_check

    def _poll(self, condition: Callable[[Observation], Wait | R], sources: Callable[[], Sources]) -> R:
        """Reads the cluster until the condition returns something other than a Wait, and returns that.

        Raises TimeIsUp if the condition would wait beyond --timeout.
        """
        context = self._context
        began = context.clock.now()
        while isinstance(result := condition(self._observe(sources())), Wait):
            if self.seen.is_time_up:
                raise TimeIsUp("--timeout has expired", detail=self.seen.dcs_problem or result.reason)
            self._show_wait(result)
            interval = _FAST_POLL_INTERVAL if context.clock.now() - began < _FAST_POLL_PERIOD else _SLOW_POLL_INTERVAL
            pause = Seconds(max(0.0, min(interval, context.seconds_until_timeout())))
            if self.seen.store_error is None:
                context.wait_for_change(self.seen.keys, pause)
            else:
                context.clock.sleep(pause)
        context.print_status("")
        return result

    def _show_wait(self, wait: Wait) -> None:
        """Prints what is waited for, and remembers the wait's progress for the next observation."""
        self.seen = replace(self.seen, waits={**self.seen.waits, wait.subject: wait.progress})
        for name, note in wait.notes.items():
            self._context.print_progress(name, note)
        self._context.print_status(f"waiting, because {wait.reason}")

    def _observe(self, sources: Sources) -> Observation:
        """Reads the cluster, and replaces `self.seen`. If --timeout cuts that short, the last such reading stays."""
        try:
            self.seen = self._read(sources)
        except TimeIsUp:
            if sources != self._last_sources:
                raise
            self.seen = replace(self.seen, now=self._context.deadline())
        self._last_sources = sources
        return self.seen

    def _read(self, sources: Sources) -> Observation:
        """Returns a new observation. While the DCS does not answer, it has the last keys. Raises TimeIsUp."""
        context = self._context
        keys = self.seen.keys
        store_error = None
        try:
            keys = context.read_cluster(keys.scope)
        except StoreUnreachable as error:
            if context.seconds_until_timeout() <= 0 and sources == self._last_sources:
                raise TimeIsUp("--timeout has expired") from error
            store_error = error
        reading = self._ask_members(keys, sources)
        answers = member_operations.explain(context, *sources.explained)
        explanations = {
            str(member.name): explanation for member, explanation in zip(sources.explained, answers, strict=True)
        }
        now = context.clock.now()
        return replace(self.seen, reading=reading, now=now, store_error=store_error, explanations=explanations)

    def _ask_members(self, keys: Cluster, sources: Sources) -> Reading:
        """Adds to the keys as much of the members' answers as `sources.detail` asks for."""
        if sources.detail is Detail.DCS_SERVERS:
            return survey.ask_members(self._context, keys)
        if sources.detail is Detail.VERDICT:
            return survey.ask_members(self._context, keys, poll_dcs=dcs_poll.skip)
        reading = Reading(keys.scope, self._context.utc_time(), keys)
        if sources.detail is Detail.KEYS:
            return reading
        # An explained member is asked even if its key has gone.
        members_by_name = {member.name: member for member in (*sources.explained, *keys.members)}
        return replace(reading, answers=member_operations.ask_status(self._context, list(members_by_name.values())))

    def _advise_withdrawal(self, step: Step[R], change: Change | None, request: SentRequest | None) -> None:
        """Tells the outbox how the step's request can still be withdrawn, or else followed."""
        if change is not None and not change.advice:
            self._context.outbox.advise(withdrawal_advice(self.seen.keys.scope, step.withdrawal(self.seen, request)))


def withdrawal_advice(scope: str, flush_arguments: Sequence[str]) -> str:
    """Returns how a request is withdrawn by `pgctl flush` with these arguments. Without any, it can only be followed."""
    if flush_arguments:
        return f"Until the server begins to stop, `{shlex.join(('pgctl', 'flush', scope, *flush_arguments))}` withdraws it."
    return f"`{shlex.join(('pgctl', 'status', scope))}` shows how it proceeds."


def _phase_line(seconds: float, sentence: str) -> str:
    return f"{seconds:6.1f}s  {sentence}"
