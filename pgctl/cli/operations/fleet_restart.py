"""`pgctl restart --pending --all`: restarts one cluster after another, and stops at a server that does not start again.

Runs that overlap take the clusters in the same order, and each waits for a restart that it finds under way.
"""

from collections.abc import Sequence
from typing import NamedTuple

from pgctl.cli import fleet, target
from pgctl.cli.context import CommandContext
from pgctl.cli.doctor import survey
from pgctl.cli.operations import (
    fleet_restarts,
    leader_restart,
    member_operations,
    outcome,
    permission,
    restart_forecast,
    restart_turn,
    rolling_restart,
)
from pgctl.cli.operations.member_operations import SUCCESSFUL, MemberResult, RequestOutcome
from pgctl.cli.operations.procedure import Observation, Wait
from pgctl.cli.operations.restart_turn import RestartOptions, current_cluster
from pgctl.cli.operations.rolling_restart import RollingRestart
from pgctl.cli.operations.runner import Runner
from pgctl.cli.output import prompt
from pgctl.cli.output.formats import CommandOutput, Table
from pgctl.model.failover import request_conflicts
from pgctl.model.members.member import Member, State, state_phrase
from pgctl.model.overview import agent_advice, pictures, restarts
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives import threads
from pgctl.primitives.errors import ExitCode, PgctlError, RequestRefused, StoreUnreachable
from pgctl.primitives.units import show_count, show_list
from pgctl.rest import schema

_NOTHING_PENDING = "No restart is pending."


class ClusterResult(NamedTuple):
    """This is the result for one cluster. `why_stop` says why no further cluster may be restarted."""

    scope: str
    outcome: RequestOutcome
    detail: str = ""
    members: Sequence[MemberResult] = ()
    why_stop: str | None = None

    @property
    def line(self) -> str:
        return f"{self.scope}{' is skipped' if self.outcome is RequestOutcome.SKIPPED else ''}: {self.detail}"


def _skipped(scope: str, why: str) -> ClusterResult:
    return ClusterResult(scope, RequestOutcome.SKIPPED, why)


class FleetRestart:
    """This is one run over the clusters that match."""

    def __init__(self, context: CommandContext, patterns: Sequence[str], role: str, options: RestartOptions) -> None:
        """Reads the clusters. Raises as `fleet.read` does."""
        self._context = context
        self._role = role
        self._options = options
        self._due: list[Cluster] = []
        self._unfit: list[ClusterResult] = []
        self._failed: dict[str, Cluster] = {}
        """The clusters in which a server was last seen not to start."""
        entries = list(fleet.read(context, patterns, event_history=False))
        answered = _with_answers_of_patroni(context, [each.cluster for each in entries if isinstance(each, fleet.Entry)])
        for entry in entries:
            if isinstance(entry, fleet.Unread):
                self._unfit.append(_skipped(*entry))
                continue
            cluster = answered.get(entry.cluster.scope, entry.cluster)
            self._note_failures(cluster)
            if entry.malformed:
                self._unfit.append(_skipped(cluster.scope, entry.malformed[0]))
            elif self._pending(cluster) or self._is_busy(cluster):
                self._due.append(cluster)
            elif why := restarts.blocker(cluster) or fleet_restarts.outage(cluster):
                self._unfit.append(_skipped(cluster.scope, why))

    # --- beforehand ---

    def predict(self) -> CommandOutput:
        """Returns the answer to --dry-run."""
        skipped = list(self._unfit)
        lines = []
        rows = []
        for scope in (cluster.scope for cluster in self._due):
            self._context.print_status(f"asking the members of {scope}")
            try:
                seen = Runner(self._context, Cluster(scope)).wait(_answered)
                if (restart := self._checked(seen, is_dry_run=True)).members:
                    expected = restart_forecast.predict(self._context, restart, seen, {})
                    sentences = (*expected.steps, expected.writes.text)
                    lines += [f"{scope}:", *(f"  {sentence}" for sentence in sentences)]
                    rows.append((scope, "possible", " ".join(sentences)))
            except PgctlError as error:
                skipped.append(_skipped(scope, error.with_hint))
            finally:
                self._context.close()
        total = f"{show_count(len(rows), 'cluster')} would be restarted. Nothing was changed."
        rows += [(each.scope, each.outcome, each.detail) for each in skipped]
        return CommandOutput(
            (*lines, *(each.line for each in skipped), total if rows else _NOTHING_PENDING),
            Table(("Cluster", "Result", "Detail"), tuple(rows)),
            [dict(zip(("cluster", "result", "detail"), row, strict=True)) for row in rows],
            code=ExitCode.FAILED if skipped else ExitCode.DONE,
        )

    def confirm(self) -> None:
        """Lists the pending restarts, and asks once for all. Raises as `prompt.confirm` does."""
        if not self._due:
            return
        for cluster in self._due:
            turns = restarts.restart_order(cluster, self._pending(cluster))
            names = ", ".join(f"{each.name} (the leader)" if each == cluster.leader_member else each.name for each in turns)
            self._context.print_message(f"{cluster.scope}: {names or 'a restart or switchover is under way'}")
        cost = "for a switchover" if self._options.switchover else "while its leader restarts"
        self._context.print_message(f"In each cluster, writes pause {cost}. A cluster that is not fit is skipped.")
        prompt.confirm(f"Restart these servers of {show_count(len(self._due), 'cluster')}, one at a time?")

    # --- the restarts ---

    def run(self) -> CommandOutput:
        """Restarts the clusters, and warns of each one that is skipped or fails."""
        context = self._context
        results = list(self._unfit)
        context.warn(*(each.line for each in results))
        scopes = [cluster.scope for cluster in self._due]
        for number, scope in enumerate(scopes, 1):
            context.print_message(f"Cluster {number} of {len(scopes)}: {scope}")
            result = self._take_turn(scope)
            results.append(result)
            if result.outcome not in SUCCESSFUL:
                context.warn(result.line)
            if result.why_stop is not None and (later := scopes[number:]):
                context.warn(f"the run has stopped, because {result.why_stop}. Not restarted: {', '.join(later)}.")
                results += [_skipped(each, result.why_stop) for each in later]
                break
        return _render(results)

    def _take_turn(self, scope: str) -> ClusterResult:
        context = self._context
        if fleet.is_time_up(context):
            return _skipped(scope, fleet.TIME_IS_UP)._replace(why_stop=fleet.TIME_IS_UP)
        try:
            runner = Runner(context, Cluster(scope))
            restart = self._checked(runner.wait(self._await_calm), is_dry_run=False)
            return self._restart(restart, runner) if restart.members else ClusterResult(scope, RequestOutcome.ALREADY)
        except StoreUnreachable as error:
            return _skipped(scope, error.with_hint)._replace(why_stop="the DCS does not answer")
        except PgctlError as error:
            return _skipped(scope, error.with_hint)
        finally:
            context.close()  # or the connections of all clusters would add up

    def _await_calm(self, seen: Observation) -> Wait | Observation:
        """Waits for the end of what another run causes for a moment, so that it does not make the cluster unfit."""
        cluster = current_cluster(_answered(seen))
        settings = cluster.settings
        others = restart_turn.await_others(seen, self._options)
        if others is not None:
            return others if isinstance(others, Wait) else seen
        has_waited = bool(seen.waits) or cluster.failover_request is not None
        unsettled = [each for each in cluster.members if each.state != State.RUNNING and not restarts.has_failed_start(each)]
        if _in_transition(cluster) or (has_waited and (unsettled or fleet_restarts.outage(cluster))):
            return seen.wait_at_most("start", "a server has yet to start", 2 * settings.loop_wait) or seen
        if not self._pending(cluster):
            return seen
        return restart_forecast.await_streams(seen) or rolling_restart.await_late_members(seen, self._options) or seen

    def _restart(self, restart: RollingRestart, runner: Runner) -> ClusterResult:
        """Restarts the members, and waits until the cluster serves. Only then may the next cluster follow."""
        context = self._context
        cluster = restart.before
        scope = cluster.scope
        context.hint_if_interrupted = (
            f"A restart that was requested in {scope} is carried out all the same, and no later cluster was restarted. "
            "Run the command again for the rest."
        )
        results: Sequence[MemberResult] = ()
        try:
            results = restart.run(context, runner)
            why_stop = _why_stop(current_cluster(_answered(runner.seen)), results)
            unseen = None if why_stop else outcome.await_service(context, cluster)
        except PgctlError as error:
            why_stop = None
            unseen = str(error)
        if unseen is not None:
            detail = f"the command stopped waiting for its result: {unseen}"
            return ClusterResult(scope, RequestOutcome.UNKNOWN, detail, results, f"{scope} is not known to serve as before")
        if failures := [each for each in results if each.outcome not in SUCCESSFUL]:
            kind = RequestOutcome.FAILED if failures[0].outcome is RequestOutcome.SKIPPED else failures[0].outcome
            return ClusterResult(scope, kind, " ".join(map(member_operations.describe, failures)), results, why_stop)
        if why_stop is not None:
            return ClusterResult(scope, RequestOutcome.FAILED, why_stop, results, why_stop)
        has_restarted = any(each.outcome is RequestOutcome.DONE for each in results)
        return ClusterResult(scope, RequestOutcome.DONE if has_restarted else RequestOutcome.ALREADY, members=results)

    # --- whether a cluster is fit ---

    def _checked(self, seen: Observation, *, is_dry_run: bool) -> RollingRestart:
        """Returns the turns of the cluster's members. Raises RequestRefused if it is not fit."""
        cluster = current_cluster(seen)
        self._note_failures(cluster)
        if why := restarts.blocker(cluster) or fleet_restarts.outage(cluster):
            raise RequestRefused(why)
        restart = RollingRestart.of(seen, self._pending(cluster), self._options)
        members = restart.members
        if not members:
            return restart
        if why := fleet_restarts.obstacle(cluster) or self._why_held(cluster) or self._why_down(seen):
            raise RequestRefused(why)
        permission.check(self._context, members, schema.RESTART)
        # In a real run the switchover is checked at its turn, once the restarted standbys have caught up.
        predicts_switchover = is_dry_run and self._options.switchover and cluster.leader_member in members
        if predicts_switchover and (why := leader_restart.blocker(seen)):
            raise RequestRefused(why)
        return restart

    def _why_down(self, seen: Observation) -> str | None:
        down = {name: f"{name} {why}" for name, why in restart_forecast.unreachable_members(seen).items()}
        down |= {each.name: f"{each.name} {state_phrase(each.state)}" for each in _in_transition(current_cluster(seen))}
        down |= restart_forecast.down_members(self._context, seen)
        return show_list([down[name] for name in sorted(down)]) if down else None

    def _why_held(self, cluster: Cluster) -> str | None:
        """Returns why another cluster's failed start holds this one back. That one is read again: it may be up by now."""
        for scope, other in tuple(self._failed.items()):
            if scope != cluster.scope and fleet_restarts.why_held_back(cluster, other):
                keys = self._context.store(scope).read(budget=self._context.budget(), event_history=False)
                now = member_operations.read_picture(self._context, keys).cluster
                self._note_failures(now)
                if why := fleet_restarts.why_held_back(cluster, now):
                    return why
        return None

    def _note_failures(self, cluster: Cluster) -> None:
        if fleet_restarts.failed_members(cluster):
            self._failed[cluster.scope] = cluster
        else:
            self._failed.pop(cluster.scope, None)

    def _pending(self, cluster: Cluster) -> list[Member]:
        return [
            each for each in cluster.members if restarts.is_due(cluster, each) and target.has_role(cluster, each, self._role)
        ]

    def _is_busy(self, cluster: Cluster) -> bool:
        is_leader_busy = cluster.leader_member in _in_transition(cluster)
        return is_leader_busy or bool(restarts.restarting_members(cluster)) or self._switches(cluster)

    def _switches(self, cluster: Cluster) -> bool:
        return bool(cluster.members) and request_conflicts.under_way(cluster, self._context.local_time()) is not None


def _in_transition(cluster: Cluster) -> list[Member]:
    return [each for each in cluster.members if each.state in restarts.IN_TRANSITION]


def _with_answers_of_patroni(context: CommandContext, clusters: Sequence[Cluster]) -> dict[str, Cluster]:
    """Returns the clusters that may have members of Patroni, as those report them now. Their keys are a cycle behind."""

    def ask(cluster: Cluster) -> Cluster:
        answers = context.client.status(cluster.members, budget=context.budget(3.0))
        return restarts.with_answers(pictures.draw(cluster, answers).cluster, {each.name: each for each in answers})

    asked = [each for each in clusters if agent_advice.PATRONI in agent_advice.programs(each)]
    if asked:
        _ = context.client  # made here, so that all threads share it
    return {each.scope: each for each in threads.as_completed(ask, asked, "cluster", max_parallel=survey.CLUSTERS_AT_ONCE)}


def _answered(seen: Observation) -> Observation:
    """Returns the observation if the DCS has answered. Raises StoreUnreachable."""
    if seen.store_error is not None:
        raise seen.store_error
    return seen


def _why_stop(now: Cluster, results: Sequence[MemberResult]) -> str | None:
    """Returns why these results forbid the next cluster. The restart that failed may have been another run's."""
    if any(each.answer is ApiAnswer.WITHDRAWN for each in results):
        return f"a restart in {now.scope} was withdrawn"
    names = [each.member for each in results if restart_turn.may_have_left_server_down(each)]
    names += [each.name for each in now.members if restarts.has_failed_start(each)]
    return f"the server of {names[0]} in {now.scope} was not seen to start with its new settings" if names else None


def _render(results: Sequence[ClusterResult]) -> CommandOutput:
    value = [
        {
            "cluster": each.scope,
            "result": each.outcome,
            "detail": each.detail,
            "members": member_operations.render(each.members).value,
        }
        for each in results
    ]
    done = sum(each.outcome is RequestOutcome.DONE for each in results)
    left = sum(each.outcome not in SUCCESSFUL for each in results)
    total = f"Clusters restarted: {done}" + (f", skipped or failed: {left}." if left else ".")
    return CommandOutput(
        (total if done or left else _NOTHING_PENDING,),
        Table(("Cluster", "Result", "Detail"), tuple((each.scope, each.outcome, each.detail) for each in results)),
        value,
        code=member_operations.exit_code([MemberResult(each.scope, each.outcome) for each in results]),
    )
