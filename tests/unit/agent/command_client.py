"""Gives commands to an agent's handlers, and collects their replies."""

import queue
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime
from types import SimpleNamespace

from pgctl.agent.commands.execute import CommandExecutor
from pgctl.agent.reload import Reloaded
from pgctl.agent.shared.command_queue import Command, Reply
from pgctl.agent.workers.jobs import Jobs
from pgctl.agent.workers.long_commands import LongCommands
from pgctl.config.sections import CtlSection
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.ha.types.jobs import Clone, Rebuild, Restart, Stop
from pgctl.ha.types.memory import Memory
from pgctl.ha.types.view import Decision, JobState, MemberConfig, RestartRequest, View
from pgctl.model.members.member import MemberName, RejectedParameter, ScheduledRestart
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.server_state import Phase, Postmaster, ServerState
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.premises import Premises
from pgctl.primitives.errors import ConfigError, ServerError
from pgctl.primitives.units import Instant, Seconds
from pgctl.rest.client import MemberClient
from tests.inproc import InprocStore, SharedStore
from tests.unit.agent import all_handlers
from tests.unit.agent.fakes import PATIENCE, FakeClock, shared_services

STARTED = "2026-01-01 00:00:00.000000+00:00"
ME, OTHER = MemberName("a"), MemberName("b")


def view(**changes: object) -> View:
    clock = FakeClock()
    server = ServerState(Phase.PRIMARY, Postmaster(7, 1.0, STARTED), version=150004)
    blank = View(clock.now(), clock.wall(), MemberConfig(ME, "", "", ""), server, Cluster("prod"))
    return replace(blank, **changes)


def decided(reason: str = "") -> Decision:
    return Decision("lead.90", "all is well", reason, (), Memory(), Instant(0))


class AllReachable(MemberClient):
    """Every member answers at once, as a standby."""

    def status(self, members, *, budget: Seconds, optional: frozenset[str] = frozenset()) -> tuple[PeerStatus, ...]:
        return tuple(PeerStatus(member.name, True) for member in members)


class CommandClient:
    def __init__(self) -> None:
        self.clock = FakeClock()
        self.shared_store = SharedStore(self.clock)
        self.reloads = 0
        self.left = Reloaded()
        self.fault: ConfigError | None = None
        self.replies: list[Reply] = []
        self.other = InprocStore(self.shared_store, "b", self.clock)
        store = ClusterStore(InprocStore(self.shared_store, "a", self.clock), "prod")
        self.long_commands: list[Command] = []
        self.executor = CommandExecutor(
            SimpleNamespace(store=store, client=AllReachable(CtlSection()), clock=self.clock, name="a"),
            Jobs(SimpleNamespace(clock=self.clock)),
            self.reload,
            self.rejected,
            self.begin_long,
            all_handlers.HANDLERS,
        )

    def rejected(self, section: Mapping[str, object]) -> tuple[RejectedParameter, ...]:
        """A server that knows one parameter, and cannot be asked about another."""
        if "no_program" in section.get("parameters", {}):
            raise ServerError("could not execute postgres")
        names = [name for parameters in section.values() for name in parameters if name != "work_mem"]
        return tuple(RejectedParameter(name, "1", "unknown") for name in names)

    def begin_long(self, _handler, command: Command) -> Reply | None:
        """Takes one, and is busy with it."""
        self.long_commands.append(command)
        return None if len(self.long_commands) == 1 else Reply(503, "too many are under way")

    def reload(self) -> Reloaded:
        self.reloads += 1
        if self.fault:
            raise self.fault
        return self.left

    def write(self, key: str, value: str) -> None:
        self.other.put(key, value, budget=Seconds(1))

    def order(
        self,
        method: str,
        path: str,
        body: Mapping[str, object] | None = None,
        seen: View | None = None,
        limit: float = 20.0,
        query: Mapping[str, str] | None = None,
        may_name_programs: bool = True,
        premises: Premises | None = None,
    ) -> Reply | None:
        """The answer given at once; None when it is to come."""
        before = len(self.replies)
        now = self.clock.now()
        handler, request = all_handlers.read(method, path, body)
        order = Command(
            handler.operation,
            request,
            self.replies.append,
            Instant(now + limit),
            "",
            may_name_programs,
            query or {},
            premises,
        )
        self.executor.execute(order, seen or view())
        return self.replies[-1] if len(self.replies) > before else None

    def restart_asked(self) -> int:
        """The number of the restart that the next cycle is told of; 0: none."""
        asked = self.executor.requests.current
        return asked.id if isinstance(asked, RestartRequest) else 0

    def finish_cycle(self, seen: View, job: JobState | None = None, reason: str = "") -> Reply | None:
        before = len(self.replies)
        self.executor.answer_pending(seen, decided(reason), job)
        return self.replies[-1] if len(self.replies) > before else None


def done(
    job: Restart | Rebuild | Clone | Stop, *, ended: bool = True, ok: bool = True, message: str = "", started: float = 1001.0
) -> JobState:
    return JobState(job, Instant(started), ended, ok, message)


def planned(**changes: object) -> ScheduledRestart:
    at = datetime.fromtimestamp(FakeClock().wall(), UTC).isoformat()
    return ScheduledRestart(at, STARTED)._replace(**changes)


class Asked:
    """Commands and their replies, in the order in which these came."""

    def __init__(self, work=None, **services):
        """Without `work` the real handlers answer."""
        self.work = work
        self.clock = FakeClock()
        published = SimpleNamespace(last_view=SimpleNamespace(settings=Settings()))
        self.services = shared_services(clock=self.clock, published_state=published, **services)
        self.commands = LongCommands(self.services)
        self.replies: queue.Queue[Reply] = queue.Queue()

    def begin(self, path, body=None, method="POST", within=1e9):
        deadline = Instant(self.clock.now() + within)
        handler, request = all_handlers.read(method, path, body)
        handler = replace(handler, beside_loop=self.work or handler.beside_loop)
        return self.commands.begin(handler, Command(handler.operation, request, self.replies.put, deadline))

    def reply(self, path, body=None, method="POST"):
        assert self.begin(path, body, method) is None
        return self.replies.get(timeout=PATIENCE)
