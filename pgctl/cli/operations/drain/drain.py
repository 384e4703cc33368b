"""This module has the procedure of `pgctl drain`, which takes one member out of service so that its host may go down.

It first stores a *mark* in the DCS, which reserves the drain. The member's agent then publishes tags such as nofailover,
and the ordinary rules do the rest. Each step may be repeated, so the command can be run again after Ctrl-C.

The steps are: store the mark; switch over if the member is the leader; wait until it is no synchronous standby and no
upstream; end its clients' sessions; mark the drain as complete; wait until the virtual IP address has left its host; and
check once more that the cluster can spare the host.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple, assert_never, cast

from pgctl.cli.changes.record import Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.doctor import survey
from pgctl.cli.operations.drain import drain_conditions as conditions
from pgctl.cli.operations.drain import drain_marks
from pgctl.cli.operations.drain import drain_steps as steps
from pgctl.cli.operations.drain.drain_steps import Departure, DrainOptions, DrainStep, Reached, Stage
from pgctl.cli.procedures import long_transactions, member_operations, procedure
from pgctl.cli.procedures.procedure import Detail, Observation, Step
from pgctl.cli.procedures.runner import Runner
from pgctl.model.overview import acting_leader, strays
from pgctl.model.overview.announcement import Announcement, Cost
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.drains import Drain
from pgctl.primitives.errors import PgctlError, RequestRefused
from pgctl.primitives.units import show_duration
from pgctl.rest import operations
from pgctl.rest.operations import DRAINS_CHANGED, BeginDrain
from pgctl.verdict.reading import Reading


@dataclass(frozen=True)
class Draining:
    """This is one drain. `before` is the cluster as it was when the command began."""

    options: DrainOptions
    before: Cluster

    def next_step(self, seen: Observation, results: Sequence[Reached]) -> DrainStep | None:
        """Returns the step that follows the last stage reached, or None at the end."""
        options = self.options
        if not results:
            return steps.Reserve(options)
        last = results[-1]
        match last.stage:
            case Stage.RESERVED if seen.keys.leader_name == options.name:
                return steps.MovePrimary(options)
            case Stage.RESERVED if self._is_drained_and_down(seen):
                return steps.JudgeAgain(options)  # its host is down already, and only the time is extended
            case Stage.NOT_MOVED:
                return steps.GiveUp(options, last.problem)
            case Stage.MOVED:
                return steps.AwaitService(options, self.before)
            case Stage.RESERVED | Stage.SERVED_BY_ANOTHER:
                return steps.AwaitRoles(options, self.before)
            case Stage.WITHOUT_ROLE:
                return steps.SendClientsAway(options, Departure())
            case Stage.CLIENTS_REMAIN:
                return steps.SendClientsAway(options, last.departure)
            case Stage.WITHOUT_CLIENTS:
                return steps.Complete(options)
            case Stage.COMPLETE if _held_virtual_address(results):
                return steps.AwaitAddress(options)
            case Stage.COMPLETE | Stage.WITHOUT_ADDRESS:
                return steps.JudgeAgain(options)
            case Stage.SPARED | Stage.GIVEN_UP:
                return None
            case _:
                assert_never(last.stage)

    def _is_drained_and_down(self, seen: Observation) -> bool:
        name = self.options.name
        return name in self.before.drains and not seen.reading.has_answered(name)


def _held_virtual_address(results: Sequence[Reached]) -> bool:
    """Returns whether the host had the virtual IP address when its clients had left, which is the last result but one."""
    return results[-2].departure.clients.holds_address


class Preview(NamedTuple):
    """What a drain would do in the `cluster` as it was just read."""

    cluster: Cluster
    needs_switchover: bool
    warnings: Sequence[str]
    costs: Sequence[Cost]


def preview(context: CommandContext, scope: str, options: DrainOptions, planned: Sequence[str] = ()) -> Preview:
    """Returns what the drain would do, if the `planned` members were drained too. Raises PgctlError."""
    reading = survey.read(context, scope)
    if reading.store_error is not None:
        raise reading.store_error
    acting_leader.require_dcs(reading.with_acting_leader.picture.cluster, reading.answers)
    _require_drain_support(context, reading, options.name)
    cluster = reading.picture.cluster
    cluster_with_planned_drains = cluster._replace(drains={**dict.fromkeys(planned, Drain()), **cluster.drains})
    seen = Observation(replace(reading, cluster=cluster_with_planned_drains), context.clock.now())

    def success(step: Step[Reached]) -> Reached:
        return Reached(cast(DrainStep, step).reaches)

    results = procedure.preview(Draining(options, cluster).next_step, seen, success)
    warnings = tuple(
        f'"{receiver}" streams from {options.name} and is no member, so the drain does not move it'
        for receiver in conditions.non_member_receivers(options.name, reading)
    )
    warnings += strays.stop_warnings(cluster, (seen.answer(options.name),))
    expected = Announcement("drain", warnings=warnings)
    expected = long_transactions.add(context, expected, [cluster.member(options.name)], reading.answer_by_name)
    needs_switchover = any(result.stage is Stage.MOVED for result in results)
    return Preview(cluster, needs_switchover, expected.warnings, expected.costs)


def _require_drain_support(context: CommandContext, reading: Reading, name: str) -> None:
    """Raises PgctlError unless the member's agent would begin the drain. A member that is drained already may be down."""
    cluster = reading.picture.cluster
    refusal = f"{name} of {cluster.scope} cannot be drained"
    answer = reading.answer_by_name.get(name)
    runs_patroni = answer is not None and answer.answered and answer.patroni
    if name in cluster.drains and not runs_patroni:
        return
    if answer is None or not answer.answered:
        raise RequestRefused(refusal, detail=f"its agent does not answer ({answer.problem if answer else 'it is gone'})")
    if runs_patroni:
        hint = "Set the tags nofailover, nosync and noloadbalance in its file and reload it, or update its agent."
        raise RequestRefused(refusal, detail="it runs Patroni, which does not know drains", hint=hint)
    # A dry run asks the agent. `beside` names the members that this command knows to be drained already.
    request = BeginDrain(name, seconds=1, beside=tuple(cluster.drains), dry_run=True)  # the duration does not matter
    result = member_operations.call(context, reading.picture.members[name].member, operations.BEGIN_DRAIN, request)
    if result.status != DRAINS_CHANGED:  # that only says that another drain has just begun
        drain_marks.require_done(result, refusal)


def drain(context: CommandContext, scope: str, options: DrainOptions) -> tuple[Outcome, str]:
    """Drains the member, and returns the outcome and its message once the host may go down. Raises PgctlError.

    A drain that is repeated only begins its time anew. That counts as a change if the time was up, or had another length.
    """
    name = options.name
    results: list[Reached] = []

    def report(reached: Reached) -> None:
        results.append(reached)
        context.warn(*reached.warnings)
        if reached.note:
            context.print_progress(name, reached.note)

    before = context.read_cluster(scope)
    began_at = context.clock.wall()
    duration = show_duration(options.seconds)
    Runner(context, before).run(Draining(options, before).next_step, report, Detail.DCS_SERVERS)
    if results[-1].stage is Stage.GIVEN_UP:
        raise PgctlError(
            f"{name} of {scope} was not drained", detail=results[-1].problem, hint="It is in service as before."
        )
    mark = before.drains.get(name)
    is_in_force = mark is not None and mark.complete and began_at < mark.until and before.leader_name != name
    if mark is not None and is_in_force and round(options.seconds) == round(mark.seconds or mark.until - mark.at):
        return Outcome.ALREADY, f"{name} of {scope} is drained already, and stays so for {duration} from now."
    return Outcome.DONE, f"{name} of {scope} is drained for {duration}. The cluster no longer needs its host."
