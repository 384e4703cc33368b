"""The operator who types real commands, and does what a person would do next.

After a drain the host is switched off for a while. A command that has a sequel is undone by it, as `stop` is by `start`. A
command that an error, an ending or a finding names is run. The operator does one thing after another, unless an act is a
colleague's.
"""

import json
import re
import shlex
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from functools import partial
from itertools import pairwise
from typing import Any

from pgctl.dcs import keys
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.model.overview.announcement import Announcement
from pgctl.primitives.errors import ExitCode
from pgctl.primitives.units import Seconds
from tests.inproc import InprocStore
from tests.sim import (
    balancer_model,
    changes_model,
    drawn_options,
    fleet_model,
    modes,
    network,
    patroni_model,
    procedure_plans,
    recovery_model,
    sights,
)
from tests.sim.balancer_model import Balancer
from tests.sim.callers import REQUEST_LATE, Caller
from tests.sim.command_line import Run
from tests.sim.generators import Act
from tests.sim.node import Node
from tests.sim.patroni_member import Patroni
from tests.sim.record import HostTakenDown, RequestSent
from tests.sim.record_procedures import NOTHING, AdviceFollowed, Aftermath, DryRun, Ran, SwitchedOff
from tests.sim.scheduler import Process, sleep
from tests.sim.sights import Meter
from tests.sim.world import World

LONGEST_RUN = 900.0
"""After so many seconds a command is taken to hang, and is killed."""
WATCHED_FOR = 5.0
"""For so many seconds after a host is switched off, the rest of the cluster is watched."""
_LONGEST_AFTERMATH = 30.0
_TARGET_AGE = 2
"""Seconds from a recovery target until the operator types it."""
_PIECES_OF_ADVICE = 3
"""The operator follows at most so many in a row."""


class Procedures:
    def __init__(self, world: World) -> None:
        self._world = world
        self._process = Process(world, network.OPERATOR)
        self._to_do: list[tuple[float, Callable[[], None]]] = []
        self._unfinished = 0
        self._has_worked = False

    def strikes(self, act: Act, node: Node) -> dict[str, Callable[[], None]]:
        """Returns what an act comes to, by its kind."""
        work = {
            **dict.fromkeys(modes.COMMANDS, partial(self._carry_out, act, node)),
            modes.FOLLOW_ADVICE: self._follow_findings,
            modes.REBOOT_HOST: partial(self._reboot, node, act.lasts),
            modes.CHANGE_SIZE: partial(self._change, changes_model.SIZE, f"{int(self._world.now)}MB"),
            modes.LOWER_LIMIT: partial(self._change, changes_model.LIMIT, max(30, 90 - int(self._world.now - 1000) // 10)),
            modes.SET_UNUSABLE: partial(self._change, changes_model.SIZE, changes_model.UNUSABLE),
            modes.INSTALL_BINARIES: partial(self._install_binaries, node if act.other == modes.ON_ONE_HOST else None),
        }
        return {kind: partial(self._begin, each, act) for kind, each in work.items()}

    def _begin(self, work: Callable[[], None], act: Act) -> None:
        self._has_worked = True
        if act.other == modes.BY_COLLEAGUE:
            self._spawn(work)
            return
        self._to_do.append((act.pause, work))
        if len(self._to_do) == 1:
            self._spawn(self._work_in_turn)

    def _work_in_turn(self) -> None:
        while self._to_do:
            pause, work = self._to_do[0]
            sleep(pause)
            work()
            del self._to_do[0]

    def _spawn(self, work: Callable[[], object], after: float | None = None) -> None:
        """Begins the work now, or `after` so many seconds. `finish` also waits for work that has not begun."""

        def counted() -> None:
            try:
                work()
            finally:
                self._unfinished -= 1

        self._unfinished += 1
        begin = partial(self._process.spawn, "person", counted)
        if after is None:
            begin()
        else:
            self._world.in_thread(after, begin)

    def finish(self) -> None:
        """Runs the world until all work has ended, follows the advice of `status`, and undoes what is left."""
        if not self._has_worked:
            return
        self._await_work()
        sent = (each for each in self._world.record.events if isinstance(each, RequestSent))
        self._world.run(max((self._world.now, *(each.until for each in sent))))
        self._spawn(self._follow_findings)
        self._await_work()
        self._process.spawn("person", self._end_recoveries)
        for world in self._world.fleet:
            if sights.look(world).has_unusable_value:
                _take_value_back(world)
            if keys.DRAINS in world.shared_store.rows:
                InprocStore(world.shared_store, network.OPERATOR, world.clock).delete(keys.DRAINS, budget=Seconds(1))

    def _end_recoveries(self) -> None:
        """From now on a member that is left at a recovery target is made a standby again."""
        while True:
            sleep(3.0)
            for node in self._world.nodes.values():
                if recovery_model.target_of(node) and not sights.has_job(self._world):
                    self._type(("pgctl", "reinit", node.name))

    def _await_work(self) -> None:
        while self._unfinished:
            self._world.run(self._world.now + 0.5)

    # --- changes that need a restart --------------------------------------------------------------------------------

    def _change(self, name: str, value: object) -> None:
        for world in self._world.fleet:
            _set_parameter(world, name, value)

    def _install_binaries(self, only: Node | None) -> None:
        nodes = fleet_model.nodes(self._world).values()
        minor = 1 + max(node.server.changes.installed for node in nodes)
        for node in nodes if only is None else (only,):
            node.server.changes.installed = minor

    # --- procedures -------------------------------------------------------------------------------------------------

    def _carry_out(self, act: Act, node: Node) -> None:
        node = self._in_role(act, node)
        words = self._filled_in((*act.kind.split(), *act.caller.options), node)
        answers_at = self._world.now + act.caller.answers_after
        if words[1] == "drain":
            calls_for_sequel = self._drain(act, words, node, answers_at)
        else:
            calls_for_sequel = bool(self._try(act, words, answers_at).requests)
        if calls_for_sequel and (sequel := procedure_plans.sequel(words)):
            sleep(0.0 if words[1] == "drain" else act.lasts / 4)
            caller = act.sequel_caller
            sequel = self._filled_in((*sequel, *caller.options), node)
            self._react(self._run(sequel, caller, self._world.now + caller.answers_after), act)

    def _filled_in(self, words: Sequence[str], node: Node) -> tuple[str, ...]:
        world = self._world
        values = {
            "MEMBER": node.name,
            "HOST": fleet_model.address(node),
            "LEADER": sights.look(world).leader or node.name,
            "SITE": world.record.sites.get(node.name, "east"),
            "TARGET": datetime.fromtimestamp(int(world.clock.wall()) - _TARGET_AGE, UTC).isoformat(),
        }
        return tuple(values.get(word, word) for word in words)

    def _try(self, act: Act, words: tuple[str, ...], answers_at: float) -> Ran:
        if act.other == modes.TWICE:
            self._spawn(partial(self._run, words), after=act.number)
        return self._react(self._run(words, act.caller, answers_at), act)

    def _react(self, ran: Ran, act: Act) -> Ran:
        """Does what the ending advises. A run that was killed has none, and is repeated if the act lasts long."""
        if ran.code is None and act.lasts > 10:
            sleep(act.lasts / 4)
            return self._run(ran.words)
        if ran.code and (ran.trouble or ran.code == ExitCode.UNKNOWN):
            for words in advice_in(ran):
                self._run(words, advised_by=ran.label)
        elif ran.code not in (None, ExitCode.DONE, ExitCode.USAGE):
            self._follow_hint(ran)
        return ran

    def _in_role(self, act: Act, node: Node) -> Node:
        """Returns the member that has the act's role by now, as earlier work may have moved the primary."""
        leader = self._world.nodes.get(sights.look(self._world).leader)
        if leader is None or act.member in self._world.nodes:
            return node
        standbys = [each for each in self._world.nodes.values() if each is not leader]
        if act.member == "leader" or not standbys:
            return leader
        return standbys[0] if node is leader else node

    def _run(self, words: Sequence[str], caller: Caller = Caller(), answers_at: float = 0.0, advised_by: str = "") -> Ran:
        """Runs the command after its --dry-run, and notes what it has said and done."""
        world = self._world
        began = world.now
        is_for_fleet = {"--all", "--match"} & {*words} or ("--host" in words and words[1] != "demote-cluster")
        worlds = world.fleet if is_for_fleet else [world]
        meters: dict[str, Meter] = {}

        def measure_from_now() -> None:
            for meter in meters.values():
                meter.end()
            meters.update({each.scope: Meter(each) for each in worlds})

        dry_run = self._rehearse(words, worlds) if "--dry-run" in drawn_options.options_of(words[1]) else None
        measure_from_now()
        run = self._type(words, caller, answers_at, measure_from_now)
        effects = {scope: meter.read() for scope, meter in meters.items()}
        busy_at = sorted(at for meter in meters.values() for at in meter.busy_at)
        ran = Ran(
            world.now,
            began,
            tuple(words),
            run.code,
            effects,
            output=run.output.getvalue(),
            dry_run=dry_run,
            idle=max(until - since for since, until in pairwise((*busy_at, world.now))),
            label=run.label,
            requests=tuple(run.requests),
            announcement=run.announcement,
            answered_at=run.answered_at,
            trouble="" if run.troubled_at is None else caller.trouble,
            troubled_at=run.troubled_at or 0.0,
            advised_by=advised_by,
        )
        world.note(ran)
        self._spawn(partial(self._measure_aftermath, ran, caller, worlds, meters))
        return ran

    def _measure_aftermath(self, ran: Ran, caller: Caller, worlds: Sequence[World], meters: dict[str, Meter]) -> None:
        """Ends the meters once the run's requests have arrived, have been due, and are carried out."""
        world = self._world
        if ran.may_leave_work:
            sent = (each for each in world.record.events if isinstance(each, RequestSent) and each.at >= ran.began)
            arrives_at = ran.troubled_at + caller.late_by if ran.trouble == REQUEST_LATE else 0.0
            sleep(max((world.now, arrives_at, *(each.until for each in sent))) - world.now)
            gives_up_at = world.now + _LONGEST_AFTERMATH
            sleep(1.0)
            while world.now < gives_up_at and not all(sights.look(each).is_steady for each in worlds):
                sleep(1.0)
            world.note(Aftermath(world.now, ran.label, {scope: meter.read() for scope, meter in meters.items()}))
        for meter in meters.values():
            meter.end()

    def _rehearse(self, words: Sequence[str], worlds: Sequence[World]) -> DryRun:
        before = {each.scope: sights.look(each) for each in worlds}
        run = self._type((*words, "--dry-run", "--format", "json"))
        return DryRun(run.code, _announcement_of(run), before, tuple(run.requests))

    def _type(self, words: Sequence[str], *how: Any) -> Run:
        world = self._world
        world.tell(f"$ {' '.join(words)}")
        run = Run(world, words[1:], *how)
        if not run.ended.wait(LONGEST_RUN):
            run.kill()
            raise AssertionError(f"`{' '.join(words)}` does not end")
        said = run.stderr.getvalue() if "json" in words else run.output.getvalue()
        for line in said.splitlines():
            if not line.startswith(("+", "|")):
                world.tell(f"> {line}")
        world.tell(f"{words[1]} {'was killed' if run.code is None else f'exits with {run.code}'}")
        return run

    # --- work on hosts ----------------------------------------------------------------------------------------------

    def _drain(self, act: Act, words: tuple[str, ...], node: Node, answers_at: float) -> bool:
        """Returns whether the host was drained and is back. In every other history a load balancer sends readers there."""
        world = self._world
        is_for_host = "--host" in words
        nodes = fleet_model.on_same_host(node) if is_for_host else [node]
        balancers = {each.name: Balancer(each) for each in nodes if world.seed % 2}
        sleep(2 * balancer_model.INTERVAL + 1 if balancers else 0)
        is_drained = self._try(act, words, answers_at).code == 0
        for balancer in balancers.values():
            balancer.process.alive = False
        if not is_drained:
            return False
        self._switch_off(nodes, act.lasts, {name for name, each in balancers.items() if each.sends_readers})
        if act.other == modes.BACK_TO_PATRONI:
            node.patroni = Patroni(node, patroni_model.VERSIONS[0])
        return True

    def _switch_off(self, nodes: Sequence[Node], lasts: float, in_balancers: set[str]) -> None:
        world = self._world
        began = world.now
        readable = in_balancers | {each.name for each in nodes if balancer_model.passes_read_check(each, network.OPERATOR)}
        meters = {each.world.scope: Meter(each.world) for each in nodes}
        for each in nodes:
            _note_absence(each, WATCHED_FOR + lasts)
            each.lose_host()
        sleep(WATCHED_FOR)
        effects = {scope: meter.end() for scope, meter in meters.items()}
        world.note(SwitchedOff(world.now, began, frozenset(each.name for each in nodes), effects, frozenset(readable)))
        sleep(lasts)
        for each in nodes:
            each.boot()

    def _reboot(self, node: Node, lasts: float) -> None:
        """Reboots the host without a drain, and returns as soon as the cluster is steady again."""
        if node.lasting_fault and not node.alive:
            return
        world = self._world
        began = world.now
        meter = Meter(world)
        lives = node.lives
        _note_absence(node, lasts + 5.0)
        world.note(RequestSent(world.now, "switchover", node.name, world.now, order=True))
        node.reboot(lasts)
        while node.lives == lives or (not sights.look(world).is_steady and world.now < began + lasts + 60.0):
            sleep(sights.EVERY)
        world.note(Ran(world.now, began, ("systemctl", "reboot", node.name), 0, {world.scope: meter.end()}))

    # --- advice -----------------------------------------------------------------------------------------------------

    def _follow_hint(self, failed: Ran) -> None:
        """Runs the fix that a command has named. If the command then fails in the same way, the fix has not worked."""
        errors = [line for line in failed.output.splitlines() if line.startswith(("error:", "hint:", "warning:"))]
        if fixes := fixes_in(" ".join(errors)):
            runs = [self._run(words) for words in fixes]
            self._let_agents_report()
            again = self._run(failed.words)
            problem = _problem_of_advice(errors)
            has_other_reasons = "; " in problem
            is_repeated = again.code != 0 and problem in again.output and not has_other_reasons
            is_gone = not is_repeated and not any(each.code for each in runs)
            outputs = tuple(each.output for each in runs)
            self._world.note(AdviceFollowed(self._world.now, failed.began, problem, " ".join(errors), is_gone, outputs))

    def _follow_findings(self) -> None:
        followed = set()
        findings = self._findings()
        for _ in range(_PIECES_OF_ADVICE):
            began = self._world.now
            with_fix = (each for each in findings if fixes_in(each["remedy"]) and each["problem"] not in followed)
            if (finding := next(with_fix, None)) is None:
                return
            followed.add(finding["problem"])
            if "install the newest version on every host" in finding["remedy"]:
                self._install_binaries(None)
            outputs = tuple(self._run(words).output for words in fixes_in(finding["remedy"]))
            for _ in range(3):
                self._let_agents_report()
                findings = self._findings()
                if is_gone := not any(_is_same(finding, each) for each in findings):
                    break
            self._world.note(AdviceFollowed(self._world.now, began, finding["problem"], finding["remedy"], is_gone, outputs))

    def _findings(self) -> list[dict[str, str]]:
        output = self._type(("pgctl", "status", "--format", "json")).stdout.getvalue()
        findings = json.loads(output or "{}").get("findings", [])
        for each in findings:
            self._world.tell(f"> {each['problem']}: {each['remedy']}")
        return findings

    def _let_agents_report(self) -> None:
        sleep(sights.look(self._world).loop_wait + 1.0)


def fixes_in(advice: str) -> list[tuple[str, ...]]:
    """Returns the first command that the advice names without a condition, and those that are to follow it."""
    for sentence in re.split(r"(?<=\.) (?=[A-Z])", advice):
        quoted = f"`{sentence}`" if sentence.startswith("pgctl ") else sentence
        chain = re.search(r"`pgctl [^`]*`(, and then (run )?`pgctl [^`]*`)*", quoted)
        is_for_elsewhere = re.search(r"pg_ctl|` there\b", sentence)
        if chain and not is_for_elsewhere and not re.search(r"\b(if|until)\b", quoted[: chain.start()], re.IGNORECASE):
            commands = [tuple(shlex.split(each)) for each in re.findall(r"`([^`]*)`", chain[0])]
            if all(map(_is_simulated, commands)):
                return commands
    return []


def _problem_of_advice(lines: Sequence[str]) -> str:
    """Returns the error or warning that names the first fix, or whose hint does. An earlier warning has another subject."""
    problem = lines[0]
    for line in lines:
        problem = problem if line.startswith("hint:") else line
        if fixes_in(line):
            break
    return problem


def advice_in(ran: Ran) -> list[tuple[str, ...]]:
    """Returns the commands that the hints of an ending name without a condition."""
    commands = []
    for line in ran.output.splitlines():
        label, _, hint = line.partition(": ")
        if label == "hint":
            asks_to_repeat = re.search(r"(^|\. )(Run the( same)? command again|The same command (continues|restarts))", hint)
            commands += [ran.words] if asks_to_repeat else fixes_in(hint)
    return list(dict.fromkeys(commands))


def _is_simulated(words: Sequence[str]) -> bool:
    if words[1] == "edit-config":
        return "-s" in words or words[-1].partition("=")[0] in changes_model.DEFAULTS
    return words[1] in drawn_options.TYPED and not any(word.isupper() for word in words)  # such as TIME


def _is_same(one: dict[str, str], other: dict[str, str]) -> bool:
    return (one["problem"], one["remedy"]) == (other["problem"], other["remedy"])


def _announcement_of(dry_run: Run) -> Announcement:
    """Returns what a dry run has announced. That of a fleet's restart only prints the steps of each cluster."""
    document = json.loads(dry_run.stdout.getvalue() or "{}")
    if dry_run.proposed is NOTHING and isinstance(document, list):
        return NOTHING._replace(steps=tuple(row.get("detail", "") for row in document))
    return dry_run.proposed


def _take_value_back(world: World) -> None:
    """Removes the unusable value from the settings. An emptied DCS has none until an agent has written them again.

    That may need the vote of a member whose server Patroni cannot start, so the operator overrides the value on such a host.
    """
    if keys.CONFIG in world.shared_store.rows:
        _set_parameter(world, changes_model.SIZE, None)
        return
    for node in world.nodes.values():
        if node.patroni and node.server.changes.is_unusable and not node.server.running:
            world.tell(f"{node.name}: the operator overrides {changes_model.SIZE} in the host's own file")
            node.server.changes.override()
    world.at(1.0, partial(_take_value_back, world))


def _set_parameter(world: World, name: str, value: object) -> None:
    world.tell(f"{world.scope}: {name} is set to {value}")
    admin = ClusterStore(InprocStore(world.shared_store, network.OPERATOR, world.clock), world.scope)
    config = admin.read(budget=Seconds(1)).config
    if config is not None:
        section = config.get("postgresql") or {}
        parameters = {key: each for key, each in {**section.get("parameters", {}), name: value}.items() if each is not None}
        admin.write_config({**config, "postgresql": {**section, "parameters": parameters}}, budget=Seconds(1))


def _note_absence(node: Node, lasts: float) -> None:
    world = node.world
    world.tell(f"{node.name}: the operator takes its host down")
    world.note(HostTakenDown(world.now, "lose host", node.name, world.now + lasts))
