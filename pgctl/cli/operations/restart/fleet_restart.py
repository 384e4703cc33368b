"""This module carries out `pgctl restart --pending --all`, which restarts one cluster after another.

It skips a cluster that is not healthy enough, and stops at a server that does not start again. Runs that overlap, such as
cron jobs on several hosts, take the clusters in the same order, and each waits for a restart that it finds under way.

A cluster is *due* if a restart is pending in it, or if another run is restarting it. For each due cluster, a run waits
until the cluster is stable, checks that it may be restarted, restarts its members, and waits until it serves again. If a
server has failed to start in one cluster, that *holds back* every cluster in which the same change is pending.
"""

from collections.abc import Sequence
from typing import NamedTuple

from pgctl.cli import fleet, target
from pgctl.cli.changes.record import SUCCESSFUL, Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.operations.restart import restart_forecast, restart_turn, rolling_restart
from pgctl.cli.operations.restart.restart_turn import RestartOptions, current_cluster
from pgctl.cli.operations.restart.rolling_restart import RollingRestart
from pgctl.cli.output import prompt
from pgctl.cli.output.formats import CommandOutput, Table
from pgctl.cli.procedures import long_transactions, member_operations, outcome, permission
from pgctl.cli.procedures.consent import Proposal
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.cli.procedures.procedure import Observation, Wait
from pgctl.cli.procedures.runner import Runner
from pgctl.model.failover import request_conflicts
from pgctl.model.members.member import Member, State, state_phrase
from pgctl.model.overview import agent_advice, fleet_restart_checks, pictures, restarts, strays
from pgctl.model.overview.announcement import Announcement, Cost, WritesWait
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ExitCode, PgctlError, RequestRefused, StoreUnreachable, TimeIsUp
from pgctl.primitives.units import show_count, show_list
from pgctl.rest import schema

_NOTHING_PENDING = "No restart is pending."


class ClusterResult(NamedTuple):
    """This is the result for one cluster. `why_stop` says why no further cluster may be restarted."""

    scope: str
    outcome: Outcome
    detail: str = ""
    members: Sequence[MemberResult] = ()
    why_stop: str | None = None

    @property
    def line(self) -> str:
        return f"{self.scope}{' is skipped' if self.outcome is Outcome.SKIPPED else ''}: {self.detail}"


def _skipped(scope: str, why: str) -> ClusterResult:
    return ClusterResult(scope, Outcome.SKIPPED, why)


class FleetRestart:
    """This is one run over the clusters that match."""

    def __init__(self, context: CommandContext, patterns: Sequence[str], options: RestartOptions) -> None:
        """Reads the clusters, and decides which are due for a restart and which are skipped. Raises as `fleet.read`."""
        self._context = context
        self._options = options
        self._due_clusters: list[Cluster] = []
        self._skipped_results: list[ClusterResult] = []
        self._failed_clusters: dict[str, Cluster] = {}
        """The clusters in which a server was last seen not to start."""
        entries = sorted(fleet.read(context, patterns, event_history=False), key=lambda entry: entry.scope)
        clusters = [entry.cluster for entry in entries if isinstance(entry, fleet.Entry)]
        refreshed_clusters = _with_answers_of_patroni(context, clusters)
        for entry in entries:
            if isinstance(entry, fleet.Unread):
                self._skipped_results.append(_skipped(*entry))
                continue
            cluster = refreshed_clusters.get(entry.cluster.scope, entry.cluster)
            self._update_failed_clusters(cluster)
            if entry.malformed:  # a sentence for each key in the DCS that could not be parsed
                self._skipped_results.append(_skipped(cluster.scope, entry.malformed[0]))
            elif self._pending_members(cluster) or self._has_restart_or_switchover(cluster):
                self._due_clusters.append(cluster)
            # Nothing is due here, but a server that failed to start, or a missing leader, is still reported.
            elif why := restarts.blocker(cluster) or fleet_restart_checks.outage(cluster):
                self._skipped_results.append(_skipped(cluster.scope, why))

    @property
    def _asks_nobody(self) -> bool:
        return self._options.force or prompt.assumes_yes()

    # --- beforehand ---

    def predict(self) -> CommandOutput:
        """Returns the answer to --dry-run."""
        skipped = list(self._skipped_results)
        lines = []
        rows = []
        problems: list[str] = []
        for scope in (cluster.scope for cluster in self._due_clusters):
            self._context.print_status(f"asking the members of {scope}")
            try:
                if forecast := self._predict_cluster(scope):
                    problems += forecast.problems
                    sentences = (*forecast.steps, forecast.writes.text, *forecast.problems)
                    lines += [f"{scope}:", *(f"  {sentence}" for sentence in sentences)]
                    rows.append((scope, "possible", " ".join(sentences)))
            except PgctlError as error:
                skipped.append(_skipped(scope, error.with_hint))
            finally:
                self._context.close()
        total = f"{show_count(len(rows), 'cluster')} would be restarted. Nothing was changed."
        rows += [(result.scope, result.outcome, result.detail) for result in skipped]
        return CommandOutput(
            (*lines, *(result.line for result in skipped), total if rows else _NOTHING_PENDING),
            Table(("Cluster", "Result", "Detail"), tuple(rows)),
            [dict(zip(("cluster", "result", "detail"), row, strict=True)) for row in rows],
            code=ExitCode.FAILED if skipped or problems else ExitCode.DONE,
        )

    def _predict_cluster(self, scope: str) -> Announcement | None:
        """Returns a cluster's forecast, or None if nothing is pending. Raises PgctlError if no member would be restarted."""
        seen = Runner(self._context, Cluster(scope)).wait(Observation.require_dcs)
        restart = self._plan_restart(seen)
        if not restart.members:
            return None
        forecast = restart_forecast.predict(self._context, restart, seen, {})
        if restart_forecast.announced_as_skipped(restart, seen).keys() >= {member.name for member in restart.members}:
            raise RequestRefused("; ".join(forecast.problems))
        transactions = self._find_long_transactions(restart.before, seen)
        self._context.warn(*forecast.warnings, *transactions.warnings)
        return forecast._replace(steps=(*forecast.steps, *transactions.lines))

    def propose(self) -> "Proposal[FleetRestart]":
        """Returns the pending restarts, with one question for all."""
        steps = []
        titles = []
        for cluster in self._due_clusters:
            turns = restarts.restart_order(cluster, self._pending_members(cluster), only_if_pending=True)
            names = ", ".join(
                f"{member.name} (the leader)" if member == cluster.leader_member else member.name for member in turns
            )
            steps.append(f"{cluster.scope}: {names or 'a restart or switchover is under way'}")
            late = _possibly_late_standbys(cluster, turns) if self._asks_nobody else []
            steps += [f"  {each.name} will be restarted first if that is pending by then." for each in late]
            restart = RollingRestart(cluster, turns, self._options, not_streaming=())
            steps += [f"  {sentence}" for sentence in restart_forecast.second_restarts(each.name for each in late)]
            steps += [f"  {sentence}" for sentence in restart_forecast.second_restarts(restart.may_restart_twice)]
            titles += [self._options.title(cluster.scope, member.name) for member in turns]
        if steps and self._asks_nobody:
            steps.append("Other servers of these clusters are restarted too, if that is pending in their cluster's turn.")
        cost = "for a switchover" if self._options.switchover else "while its leader restarts"
        question = f"Restart these servers of {show_count(len(self._due_clusters), 'cluster')}, one at a time?"
        announcement = Announcement(
            "restart",
            tuple(steps),
            WritesWait(f"In each cluster, writes pause {cost}. A cluster that is not fit is skipped."),
            question=question if self._due_clusters else "",
            costs=tuple(map(Cost, titles)),
            changes=tuple(dict.fromkeys(titles)),
            if_unfinished="The same command restarts the rest.",
        )
        if not self._asks_nobody:  # otherwise each cluster's turn names them
            found = list(fleet.ask_at_once(self._context, self._find_long_transactions, self._due_clusters))
            announcement = announcement._replace(
                loss=" ".join(sorted(each.loss for each in found if each.loss)),
                warnings=tuple(sorted(warning for each in found for warning in each.warnings)),
            )
        return Proposal(announcement, self)

    def _find_long_transactions(self, cluster: Cluster, seen: Observation | None = None) -> Announcement:
        """Returns an announcement of nothing but the long transactions that the cluster's restarts would end now."""
        statuses = seen.reading.answer_by_name if seen else None
        members = self._pending_members(cluster)
        return long_transactions.add(self._context, Announcement("restart"), members, statuses, scope=cluster.scope)

    # --- the restarts ---

    def run(self) -> CommandOutput:
        """Restarts the clusters, and warns of each one that is skipped or fails."""
        context = self._context
        results = list(self._skipped_results)
        context.warn(*(skipped.line for skipped in results))
        scopes = [cluster.scope for cluster in self._due_clusters]
        for number, scope in enumerate(scopes, 1):
            context.print_message(f"Cluster {number} of {len(scopes)}: {scope}")
            result = self._restart_cluster(scope)
            results.append(result)
            if result.outcome not in SUCCESSFUL:
                context.warn(result.line)
            if result.why_stop is not None and (later_scopes := scopes[number:]):
                context.warn(f"the run has stopped, because {result.why_stop}. Not restarted: {', '.join(later_scopes)}.")
                results += [_skipped(later_scope, result.why_stop) for later_scope in later_scopes]
                break
        context.outbox.conclude(*(result.outcome for result in results))
        return _render(results)

    def _restart_cluster(self, scope: str) -> ClusterResult:
        context = self._context
        if fleet.is_time_up(context):
            return _skipped(scope, fleet.TIME_IS_UP)._replace(why_stop=fleet.TIME_IS_UP)
        try:
            runner = Runner(context, Cluster(scope))
            restart = self._plan_restart(runner.wait(self._await_stable_cluster))
            if not restart.members:
                return ClusterResult(scope, Outcome.ALREADY)
            stopped = (runner.seen.answer(name) for name in sorted({member.name for member in restart.members}))
            context.warn(*strays.stop_warnings(restart.before, stopped))
            context.warn(*self._find_long_transactions(restart.before, runner.seen).warnings)
            return self._restart_members(restart, runner)
        except TimeIsUp:
            raise
        except StoreUnreachable as error:
            return _skipped(scope, error.with_hint)._replace(why_stop="the DCS does not answer")
        except PgctlError as error:
            return _skipped(scope, error.with_hint)
        finally:
            context.close()  # or the connections of all clusters would add up

    def _await_stable_cluster(self, seen: Observation) -> Wait | Observation:
        """Waits while another run restarts a server or switches over, because the cluster would be skipped in that state.

        Returns the observation once there is nothing to wait for, or the time is up.
        """
        cluster = current_cluster(seen.require_dcs())
        settings = cluster.settings
        wait_for_others = restart_turn.await_others(seen, self._options)
        if wait_for_others is not None:
            # Anything but a Wait says that a restarted server stays down, which no further waiting changes.
            return wait_for_others if isinstance(wait_for_others, Wait) else seen
        # A server that is down gets time to start only if another run may have stopped it: this run has had to wait
        # already, or a switchover is requested.
        may_follow_other_run = bool(seen.waits) or cluster.failover_request is not None
        not_running = [
            member for member in cluster.members if member.state != State.RUNNING and not restarts.has_failed_start(member)
        ]
        is_recovering = may_follow_other_run and bool(not_running or fleet_restart_checks.outage(cluster))
        if _members_in_transition(cluster) or is_recovering:
            return seen.wait_at_most("start", "a server has yet to start", 2 * settings.loop_wait) or seen
        if not self._pending_members(cluster):
            return seen
        # Before the restarts are planned, the standbys must stream, and each member must have read the new settings.
        return restart_forecast.await_streams(seen) or rolling_restart.await_late_members(seen, self._options) or seen

    def _restart_members(self, restart: RollingRestart, runner: Runner) -> ClusterResult:
        """Restarts the members, and waits until the cluster serves. Only then may the next cluster follow."""
        context = self._context
        cluster = restart.before
        scope = cluster.scope
        results: Sequence[MemberResult] = ()
        try:
            results = restart.run(context, runner)
            why_stop = _why_stop(current_cluster(runner.seen.require_dcs()), results)
            why_not_serving = None if why_stop else outcome.await_service(context, cluster)
        except TimeIsUp:
            raise
        except PgctlError as error:
            why_stop = None
            why_not_serving = str(error)
        if why_not_serving is not None:
            detail = f"the command stopped waiting for its result: {why_not_serving}"
            why_stop = f"{scope} is not known to serve as before"
            return ClusterResult(scope, outcome.unconfirmed(context), detail, members=results, why_stop=why_stop)
        return _summarize_members(scope, results, why_stop)

    # --- whether a cluster may be restarted ---

    def _plan_restart(self, seen: Observation) -> RollingRestart:
        """Returns the rolling restart of the cluster's pending members. Raises RequestRefused if it must be skipped."""
        cluster = current_cluster(seen)
        self._update_failed_clusters(cluster)
        if why := restarts.blocker(cluster) or fleet_restart_checks.outage(cluster):
            raise RequestRefused(why)
        restart = RollingRestart.of(seen, self._pending_members(cluster), self._options)
        members = restart.members
        if not members:
            return restart
        why = fleet_restart_checks.obstacle(cluster) or self._why_held_back(cluster) or self._describe_down_members(seen)
        if why:
            raise RequestRefused(why)
        if unannounced := self._unannounced(restart):
            raise RequestRefused(f"a restart of {unannounced} has become pending since the question")
        permission.check(self._context, members, schema.RESTART)
        return restart

    def _unannounced(self, restart: RollingRestart) -> str:
        """Returns the members that would be restarted although the question has not named them."""
        announcement = self._context.outbox.announcement
        if announcement is None or self._asks_nobody:
            return ""
        scope = restart.before.scope
        return ", ".join(
            member.name for member in restart.members if self._options.title(scope, member.name) not in announcement.changes
        )

    def _describe_down_members(self, seen: Observation) -> str | None:
        """Returns a phrase that names each member that is unreachable, down or restarting, or None if there is none."""
        down = {name: f"{name} {why}" for name, why in restart_forecast.unreachable_members(seen).items()}
        for member in _members_in_transition(current_cluster(seen)):
            down[member.name] = f"{member.name} {state_phrase(member.state)}"
        down |= restart_forecast.down_members(self._context, seen)
        return show_list([down[name] for name in sorted(down)]) if down else None

    def _why_held_back(self, cluster: Cluster) -> str | None:
        """Returns why a failed start in another cluster forbids this one's restarts, or None.

        The other cluster is read again first, because its server may be up by now.
        """
        for scope, failed_cluster in tuple(self._failed_clusters.items()):
            if scope != cluster.scope and fleet_restart_checks.why_held_back(cluster, failed_cluster):
                keys = self._context.store(scope).read(budget=self._context.budget(), event_history=False)
                reread_cluster = member_operations.read_picture(self._context, keys).cluster
                self._update_failed_clusters(reread_cluster)
                if why := fleet_restart_checks.why_held_back(cluster, reread_cluster):
                    return why
        return None

    def _update_failed_clusters(self, cluster: Cluster) -> None:
        if fleet_restart_checks.failed_members(cluster):
            self._failed_clusters[cluster.scope] = cluster
        else:
            self._failed_clusters.pop(cluster.scope, None)

    def _pending_members(self, cluster: Cluster) -> list[Member]:
        return [
            member
            for member in cluster.members
            if restarts.is_due(cluster, member) and target.has_role(cluster, member, self._options.role)
        ]

    def _has_restart_or_switchover(self, cluster: Cluster) -> bool:
        """Returns whether a restart or a switchover is under way, which another run may have begun."""
        is_leader_busy = cluster.leader_member in _members_in_transition(cluster)
        return is_leader_busy or bool(restarts.restarting_members(cluster)) or self._has_switchover_under_way(cluster)

    def _has_switchover_under_way(self, cluster: Cluster) -> bool:
        return bool(cluster.members) and request_conflicts.under_way(cluster, self._context.local_time()) is not None


def _members_in_transition(cluster: Cluster) -> list[Member]:
    """Returns the members whose servers are restarting, stopping or starting."""
    return [member for member in cluster.members if member.state in restarts.IN_TRANSITION]


def _with_answers_of_patroni(context: CommandContext, clusters: Sequence[Cluster]) -> dict[str, Cluster]:
    """Returns the clusters that may have Patroni members, by name, updated with their members' fresh answers.

    Patroni's keys in the DCS are a cycle behind, so they may not show a pending restart yet.
    """

    def ask(cluster: Cluster) -> Cluster:
        answers = context.client.status(cluster.members, budget=context.budget(3.0))
        return restarts.with_answers(pictures.draw(cluster, answers).cluster, {answer.name: answer for answer in answers})

    patroni_clusters = [cluster for cluster in clusters if agent_advice.PATRONI in agent_advice.programs(cluster)]
    return {cluster.scope: cluster for cluster in fleet.ask_at_once(context, ask, patroni_clusters)}


def _summarize_members(scope: str, results: Sequence[MemberResult], why_stop: str | None) -> ClusterResult:
    """Returns the result for a cluster from those for its members. The first member that has not succeeded decides."""
    if failures := [result for result in results if result.outcome not in SUCCESSFUL]:
        # The cluster as a whole was tried, so a skipped member makes it a failure.
        cluster_outcome = Outcome.FAILED if failures[0].outcome is Outcome.SKIPPED else failures[0].outcome
        detail = " ".join(map(member_operations.describe, failures))
        return ClusterResult(scope, cluster_outcome, detail, members=results, why_stop=why_stop)
    if why_stop is not None:
        return ClusterResult(scope, Outcome.FAILED, detail=why_stop, members=results, why_stop=why_stop)
    has_restarted = any(result.outcome is Outcome.DONE for result in results)
    return ClusterResult(scope, Outcome.DONE if has_restarted else Outcome.ALREADY, members=results)


def _why_stop(cluster: Cluster, results: Sequence[MemberResult]) -> str | None:
    """Returns why these results forbid the next cluster. The restart that failed may have been another run's."""
    if any(result.answer is ApiAnswer.WITHDRAWN for result in results):
        return f"a restart in {cluster.scope} was withdrawn"
    names = [result.member for result in results if restart_turn.may_have_left_server_down(result)]
    names += [member.name for member in cluster.members if restarts.has_failed_start(member)]
    return f"the server of {names[0]} in {cluster.scope} was not seen to start with its new settings" if names else None


def _possibly_late_standbys(cluster: Cluster, turns: Sequence[Member]) -> list[Member]:
    """Returns the standbys that may yet report the leader's pending change, if Patroni does not say what that is."""
    leader = cluster.leader_member
    if leader is None or leader not in turns or restarts.UNNAMED_CHANGE not in restarts.testable_changes(leader):
        return []
    return [member for member in cluster.members if member not in turns]


def _render(results: Sequence[ClusterResult]) -> CommandOutput:
    value = [
        {
            "cluster": result.scope,
            "result": result.outcome,
            "detail": result.detail,
            "members": list(map(member_operations.as_json, result.members)),
        }
        for result in results
    ]
    restarted_count = sum(result.outcome is Outcome.DONE for result in results)
    unsuccessful_count = sum(result.outcome not in SUCCESSFUL for result in results)
    unsuccessful_note = f", skipped or failed: {unsuccessful_count}" if unsuccessful_count else ""
    total = f"Clusters restarted: {restarted_count}{unsuccessful_note}."
    return CommandOutput(
        (total if restarted_count or unsuccessful_count else _NOTHING_PENDING,),
        Table(("Cluster", "Result", "Detail"), tuple((result.scope, result.outcome, result.detail) for result in results)),
        value,
    )
