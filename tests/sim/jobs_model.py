"""The long job of one simulated agent, as `pgctl.agent.jobs`: generators that yield how many seconds they work or wait.

A job ends with its agent; what a postmaster was told to do, it does without it. So a promotion past its point of no
return, and a server that was told to start, come up whoever lives.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from pgctl.agent.workers.job_kinds.server import PROMOTE_WITHIN
from pgctl.agent.workers.job_kinds.steps import STANDBY_WITHIN
from pgctl.agent.workers.jobs import PROMOTED_WITHIN
from pgctl.ha.types import jobs
from pgctl.ha.types.view import JobState
from pgctl.model.server import Phase
from pgctl.model.server_config import ServerConfig, StopMode, Upstream
from pgctl.primitives.units import Instant
from pgctl.upgrade.rules import jobs as upgrade_jobs
from tests.sim import stored
from tests.sim.postgres_model import Server
from tests.sim.record import DataRemoved, JobStarted, PointOfNoReturn
from tests.sim.record_agents import JobEnded, Rewound

LOOK = 0.05
REPLAY = 0.01
"""Seconds to replay a record."""
WORK = {"bootstrap": 1.0, "clone": 1.5, "reinitialize": 1.5, "rewind": 1.0}

Work = Iterator[float]


class Failed(Exception):
    """A job that failed, for a reason that the real one would foresee."""


class Away(Failed):
    """It was not begun: the source does not answer."""


class JobsModel:
    """One slot, as the real one's."""

    def __init__(self, agent: Any) -> None:
        self._agent, self._node, self._world = agent, agent.node, agent.node.world
        self._server = agent.node.server
        self._state: JobState | None = None
        self._cancelled = self._failed = False

    def look(self) -> JobState | None:
        return self._state

    @property
    def running(self) -> JobState | None:
        return None if self._state is None or self._state.ended else self._state

    def forget(self, seen: JobState | None) -> None:
        if seen is not None and seen.ended and self._state is seen:
            self._state = None

    def cancel(self) -> None:
        """A promotion that hangs is ended with its server."""
        running, self._cancelled = self.running, True
        if running is not None and running.irrevocable and self._agent.now - running.started > PROMOTED_WITHIN:
            self._node.crash_server("stopped")

    def start(self, job: jobs.Job) -> str:
        if self._state is not None and not self._state.ended:
            return f"{self._state.job.name} already in progress"
        self._cancelled = False
        if self._node.mutation.rebuilds_on_failure and isinstance(job, jobs.StartStandby) and self._failed:
            job = jobs.Rebuild(rule="down.60", source=job.conf.upstream, conf=job.conf)
        self._state = JobState(job, Instant(self._agent.now))
        self._world.tell(f"{self._node.name}: job {job.name} by {job.rule}")
        paused = self._agent.settings.pause
        self._world.note(JobStarted(self._world.now, self._node.name, type(job).__name__, job.rule, paused))
        self._step(self._deed(job))
        return ""

    def _step(self, work: Work) -> None:
        try:
            seconds = next(work)
        except StopIteration:
            self._end(True, "")
        except Failed as failure:
            self._end(False, str(failure), unreached=isinstance(failure, Away))
        else:
            self._agent.heart_later(seconds, lambda: self._step(work))

    def _end(self, ok: bool, message: str, *, unreached: bool = False) -> None:
        assert self._state is not None
        server, self._failed = self._server, not ok
        self._world.tell(f"{self._node.name}: {self._state.job.name} {message or 'done'}, {server.phase} {server.timeline}")
        self._state = replace(self._state, ended=True, ok=ok, message=message, not_begun=unreached)
        self._world.note(JobEnded(self._world.now, self._node.name, type(self._state.job).__name__, ok))
        self._agent.ring()

    # --- the jobs --------------------------------------------------------------------------------------------------

    def _deed(self, job: jobs.Job) -> Work:
        if not isinstance(job, jobs.Stop | jobs.Rebuild | upgrade_jobs.UpgradeData):
            yield from self._fail()
        match job:
            case jobs.Bootstrap():
                self._require(Phase.EMPTY)
                yield self._work(job)
                yield from self._fail()  # the operator's script
                if self._cancelled:
                    raise Failed("called off")
                self._server.configure(job.conf)
                self._server.initdb(str(7_000_000_000_000_000_000 + self._world.random.randrange(10**9)))
            case jobs.Clone() | jobs.Rebuild() | jobs.Rewind():
                yield from self._copy(job)
                yield from self._start_standby(job.conf)
            case jobs.StartStandby():
                yield from self._start_standby(job.conf)
            case jobs.StartPrimary():
                yield from self._start_primary(job.conf, job.timeout)
            case jobs.Restart():
                yield from self._stop(StopMode.IMMEDIATE if job.at_once else StopMode.FAST, job.timeout)
                again = self._start_primary(job.conf, job.timeout) if job.primary else self._start_standby(job.conf)
                yield from again
            case jobs.CopySlots():
                yield from self._stop(StopMode.FAST, job.timeout)
                yield from self._start_standby(job.conf)
            case jobs.Stop():
                yield from self._stop(job.mode, job.timeout)
            case jobs.RecoverBackup(timeline=timeline):
                yield self._between(0.5, 3.0)
                self._require(Phase.DOWN)
                self._server.recover(timeline)
                yield from self._start_primary(job.conf, PROMOTE_WITHIN)
            case upgrade_jobs.PrepareUpgrade():
                yield self._between(0.5, 3.0)
                yield from self._drag_on()
                yield from self._fail()
                self._server.prepared = str(7_000_000_000_000_000_000 + self._world.random.randrange(10**9))
            case upgrade_jobs.UpgradeData(timeline=timeline):
                yield from self._stop(StopMode.FAST, job.timeout)
                yield self._between(1.0, 8.0)
                yield from self._fail()
                if not self._server.shut_down or self._server.control != "shut down" or not self._server.prepared:
                    raise Failed("only the data of a primary that was shut down in order can be upgraded")
                self._server.upgrade(timeline)
            case upgrade_jobs.PublishUpgrade():
                yield self._between(0.1, 3.0)
                self._server.published = True
            case upgrade_jobs.UnpublishUpgrade():
                yield self._between(0.1, 1.0)
                self._server.published, self._server.copy = False, None
            case upgrade_jobs.BuildUpgrade(source=source):
                yield from self._build(source.name)
            case upgrade_jobs.FollowUpgrade(conf=conf, timeline=timeline):
                if not self._server.running:
                    self._server.configure(conf)
                    self._server.stand_apart(timeline)
                    yield from self._start(standby=False, within=60.0)
                yield self._between(0.1, 2.0)
            case upgrade_jobs.HandOverUpgrade(first=first):
                yield from self._hand_over(first.name, job.timeout)
                if job.keep_former:
                    kept = self._world.servers[first.name]
                    kept.published, self._server.made_of = True, (self._server.identifier, kept.identifier or "")
            case upgrade_jobs.CopyUpgrade(source=source):
                yield from self._copy_beside(source)
            case upgrade_jobs.DropUpgradeCopy():
                yield self._between(0.1, 1.0)
                self._server.copy, self._server.prepared = None, ""
            case upgrade_jobs.WatchUpgrade():
                while not self._cancelled and self._server.running:
                    yield 0.2
            case upgrade_jobs.FallBack():
                yield from self._stop(StopMode.FAST, 60.0)
                yield self._between(0.5, 3.0)
                self._server.published = False
            case upgrade_jobs.ChangeOver():
                self._node.crash_server("stopped")
                if self._server.copy is None:
                    raise Failed("there is no copy")
                self._server.change_over()
                yield from self._start_standby(job.conf)
            case jobs.Promote(timeline=timeline):
                yield from self._promote(timeline)
            case _:
                raise AssertionError(f"no model of {job}")

    def _build(self, name: str) -> Work:
        yield from self._stop(StopMode.FAST, 60.0)
        self._follows(name, self._world.servers[name])
        yield self._between(1.0, 8.0)
        yield from self._fail()
        self._require(Phase.DOWN)
        identifier = str(7_000_000_000_000_000_000 + self._world.random.randrange(10**9))
        self._server.part(identifier, self._world.servers[name])

    def _copy_beside(self, source: Upstream) -> Work:
        """It ends at once when it is called off, and leaves nothing then."""
        origin, until = self._world.servers[source.name], self._world.now + self._between(1.0, 8.0)
        self._server.copy = None
        self._world.replication.reserve(self._server, source)
        while self._world.now < until:
            if self._cancelled:
                raise Failed("called off")
            if not origin.apart or origin.phase is not Phase.PRIMARY or not self._world.linked(self._node.name, source.name):
                raise Failed("the source does not answer")
            yield LOOK
        self._server.copy = Server(origin.name, origin.opened, origin.closed)
        self._server.copy.copy_from(origin)

    def _hand_over(self, name: str, within: float) -> Work:
        """What comes after the copy arrives at the latest when the server is stopped in order."""
        assert self._state is not None
        first = self._world.servers[name]
        yield self._between(0.2, 2.0)
        self._follows(name, self._server)
        if not first.apart or first.phase is not Phase.PRIMARY:
            raise Failed("the new version does not follow")
        starts = first.starts
        if self._cancelled:
            raise Failed("called off")
        self._state = replace(self._state, cut_off=Instant(self._agent.now), taken=jobs.Owns.SERVER)
        yield from self._stop(StopMode.FAST, within)
        self._follows(name, self._server)
        if first.starts != starts or first.phase is not Phase.PRIMARY or self._server.control != "shut down":
            raise Failed("the new version has not got all")
        first.wal = list(self._server.wal)
        first.flushed = len(first.wal)

    def _follows(self, name: str, serving: Any) -> None:
        if not serving.published or not self._world.linked(self._node.name, name):
            raise Failed("the other server does not answer")

    def _drag_on(self) -> Work:
        while self._node.slow_jobs:
            if self._cancelled:
                raise Failed("called off")
            yield LOOK

    def _fail(self) -> Work:
        if self._node.fail_jobs:
            yield self._between(0.05, 0.5)
            raise Failed("No space left on device")

    def _copy(self, job: jobs.Clone | jobs.Rebuild | jobs.Rewind) -> Work:
        """The data of the source, as it is at the end; a rewind wants a primary."""
        node, server, rewind = self._node, self._server, isinstance(job, jobs.Rewind)
        if not isinstance(job, jobs.Clone):
            self._reach(job)
        if rewind:
            yield from self._stop(StopMode.FAST, 10.0)
        elif isinstance(job, jobs.Rebuild):
            node.crash_server("stopped")
            self._remove(job)
            yield from self._fail()
        yield self._work(job)
        origin = self._source(job)
        if rewind:
            origin.checkpoint()  # as `postgresql.rewind` has it do
            self._world.note(
                Rewound(self._world.now, node.name, origin.name, not server.running, origin.writable, origin.checkpointed)
            )
            if node.mutation.rewinds_nothing:
                return
        if server.phase is (Phase.DOWN if rewind else Phase.EMPTY) and not self._cancelled:
            server.copy_from(origin)
            server.incomplete = node.copies_incomplete
        else:
            raise Failed("called off")

    def _remove(self, job: jobs.Rebuild) -> None:
        """Sets the log aside where the job says that it may hold what nobody else has."""
        node, server, world = self._node, self._server, self._world
        if job.requested:
            node.remove_by_order()
        if job.own_wal and not node.mutation.sets_nothing_aside:
            server.set_aside.append(server.wal)
        everywhere = world.replication.archived | {
            record for one in world.servers.values() for log in ((one.wal if one is not server else []), *one.set_aside)
            for record in log
        }  # fmt: skip
        leads, size = stored.holder(world.shared_store) == node.name, len(server.wal)
        source = self._source(job)
        followed = {source.timeline, *dict(source.switches)}
        diverged = source.wal[:size] != server.wal or server.timeline not in followed
        diverged = diverged or server.incomplete or server.identifier != source.identifier
        lost = 0 if server.unopened else sum(record not in everywhere for record in server.wal)
        world.note(DataRemoved(world.now, node.name, job.rule, leads, job.requested, diverged, lost))
        server.empty()

    def _source(self, job: jobs.Clone | jobs.Rebuild | jobs.Rewind) -> Any:
        name = job.source.name if job.source else ""
        origin = self._world.servers.get(name)
        usable = origin is not None and origin.serves and (origin.writable or not isinstance(job, jobs.Rewind))
        if not usable or not self._world.linked(self._node.name, name):
            raise Failed("the source does not answer")
        return origin

    def _reach(self, job: jobs.Rebuild | jobs.Rewind) -> None:
        try:
            source = self._source(job)
        except Failed as failure:
            raise Away(str(failure)) from failure
        wanted = (isinstance(job, jobs.Rebuild) and job.identifier) or self._server.identifier
        if wanted not in (None, source.identifier):
            raise Away("the source has the data of another cluster")

    def _start_standby(self, conf: ServerConfig) -> Work:
        self._server.configure(conf)
        self._world.replication.reserve(self._server, conf.upstream)
        yield from self._start(standby=True, within=STANDBY_WITHIN)

    def _start_primary(self, conf: ServerConfig, within: float) -> Work:
        if not self._agent.may_write():
            raise Failed("the server was not started as a primary")
        self._server.configure(conf)
        self._passed(promotes=False)
        yield self._between(0.0, 0.005)
        yield from self._start(standby=False, within=within)

    def _start(self, *, standby: bool, within: float) -> Work:
        """A postmaster that was started is left starting when the job is called off or late."""
        server, until = self._server, self._world.now + within
        self._require(Phase.DOWN)
        server.start(standby=standby)
        number = server.starts
        recovers_for = server.recovers_for or self._seldom(0.1, 0.8, 15.0)
        self._world.at(recovers_for, lambda: server.come_up() if server.starts == number else None)
        while server.phase is Phase.STARTING and server.starts == number:
            late = self._world.now > until
            if late and standby:
                return
            if late or self._cancelled:
                raise Failed("called off while the server starts")
            yield LOOK
        if server.phase not in (Phase.STANDBY, Phase.PRIMARY):
            raise Failed("the server did not come up")

    def _stop(self, mode: StopMode, within: float) -> Work:
        server, node = self._server, self._node
        until = self._world.now + within if within else float("inf")
        if mode is StopMode.IMMEDIATE:
            node.crash_server("stopped")
            return
        yield self._between(0.01, 0.2)
        if node.mutation.closes_watchdog_first:
            self._agent.watchdog.close()
        node.stop_server()
        while server.running:
            if self._world.now > until:
                node.crash_server("stopped")
                raise Failed("the server did not stop in time and was killed")
            if self._cancelled:
                raise Failed("called off")
            yield LOOK

    def _promote(self, timeline: int) -> Work:
        server = self._server
        self._require(Phase.STANDBY)
        yield self._between(0.0, 0.2)
        if self._cancelled or not self._agent.may_write():
            raise Failed("the lease is nearly out")
        assert self._state is not None
        self._state = replace(self._state, irrevocable=True)
        self._passed(promotes=True)
        yield self._between(0.0, 0.005)
        number, until = server.starts, self._world.now + PROMOTE_WITHIN
        server.promoted_in = number
        replays_for = server.unreplayed * REPLAY
        self._world.at(self._seldom(0.05, 0.3, 8.0) + replays_for, lambda: self._promoted(number, timeline))
        while server.phase is Phase.STANDBY and server.starts == number and self._world.now < until:
            yield LOOK
        if server.phase is not Phase.PRIMARY:
            raise Failed("the server was not promoted")

    def _passed(self, *, promotes: bool) -> None:
        left = self._agent.cell.read().left(Instant(self._agent.now))
        self._world.note(
            PointOfNoReturn(self._world.now, self._node.name, left, stored.holder(self._world.shared_store), promotes)
        )

    def _promoted(self, number: int, timeline: int) -> None:
        server = self._server
        if server.promotion_hangs and server.starts == number:
            self._world.at(1.0, lambda: self._promoted(number, timeline))
        elif server.starts == number and server.phase is Phase.STANDBY:
            timeline = max(server.timeline + 1, timeline)
            while timeline in self._world.foreign_timelines:
                timeline += 1
            server.promote(timeline)
            self._world.at(self._seldom(0.1, 1.0, 8.0), lambda: self._checkpoint(number))

    def _checkpoint(self, number: int) -> None:
        """The first after a promotion, which makes pg_control carry the new timeline."""
        if self._server.starts == number and self._server.writable:
            self._server.checkpoint()

    def _require(self, phase: Phase) -> None:
        if self._server.phase is not phase:
            raise Failed(f"the server is {self._server.phase}, not {phase}")

    def _work(self, job: jobs.Job) -> float:
        return WORK[job.name] * self._between(0.5, 2.0)

    def _between(self, least: float, most: float) -> float:
        return float(self._world.random.uniform(least, most))

    def _seldom(self, least: float, most: float, longest: float) -> float:
        """Mostly quick, one in ten times up to `longest`."""
        return self._between(least, longest if self._world.random.random() < 0.1 else most)
