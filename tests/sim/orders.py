"""What an operator does to a cluster, and what comes and goes there: wishes, settings, orders, slots made by hand.

`faults` strikes with it as with everything else. Requests go to the agents' REST API. The operator reaches the DCS and every
host that is up.
"""

import json
from collections.abc import Callable
from datetime import UTC, datetime

from pgctl.dcs.cluster_store import ClusterStore
from pgctl.model.features.upgrade import BACK, IN_PLACE, LIVE, Step
from pgctl.model.members.member import Member, MemberName, State
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.primitives.units import Seconds
from pgctl.rest import schema
from pgctl.rest.calls import ApiCall
from tests.sim import modes, network
from tests.sim.generators import Act
from tests.sim.node import Node
from tests.sim.record import ActBegan
from tests.sim.record_agents import SlotChanged
from tests.sim.remote_model import SECTION
from tests.sim.scheduler import Process
from tests.sim.world import World

SOON = Seconds(1)
Strike = Callable[[], bool | None]
"""False: there was nothing to strike, or the other guard was failing already."""
RETAINED = 10
"""member_slots_ttl once a member has come to go: seconds."""
ODD: dict[float, tuple[str, object]] = {
    5.0: ("ttl", 7200),
    8.0: ("loop_wait", "often"),
    15.0: ("primary_start_timeout", "soon"),
    30.0: ("retry_timeout", 0),
}
"""Settings that cannot be taken as written, by an act's number."""
PATIENCE = Seconds(60.0)
"""Seconds that the operator waits for an answer."""
AGENTS_START_WITHIN = 2.0
BY_NAME = 5.0
"""The number of an act whose switchover names a member even if that has a site."""
WRITTEN = 8.0
"""The number of an act whose switchover or failover is written into the DCS, unchecked, as by `patronictl`."""


class Operator:
    """`admin` is its way to the store."""

    def __init__(self, world: World, nodes: dict[str, Node], admin: ClusterStore) -> None:
        self._world, self._nodes, self._admin = world, nodes, admin
        self._process = Process(world, network.OPERATOR)
        self._client = network.client(world, network.OPERATOR, world.clock)

    def strikes(self, act: Act, node: Node) -> dict[str, Strike]:
        """What an act on a member comes to, by its kind."""
        return {
            "promote cluster": lambda: self.configure(standby_cluster=None),
            "demote cluster": lambda: self.configure(standby_cluster=SECTION),
            "switchover": lambda: self._switch(act, node),
            "scheduled switchover": lambda: self._switch(act, node, self._wall(act.number)),
            "failover": lambda: self._ask_for(act, FailoverRequest(None, node.name)),
            "pause": lambda: self._pause(act.lasts),
            "restart": lambda: self._send(node, "POST", schema.RESTART, {}),
            modes.SCHEDULED_RESTART: lambda: self._schedule_restart(act),
            modes.DRAIN: lambda: self._drain(act, node),
            "reinitialize": lambda: self._reinitialize(act, node),
            "stray slots": lambda: self._slots(node, (modes.KEPT, modes.STRAY)),
            "gone member": self._come_and_go,
            "upgrade in place": self._upgrade,
            "upgrade live": lambda: self._upgrade(LIVE, keep=act.number > 5),
            "go back": self._go_back,
            "odd setting": lambda: self._set_oddly(act),
            modes.SET: lambda: self.configure(**json.loads(act.other)),
            "ttl": lambda: self.configure(**modes.timing(act.number)),
        }

    @property
    def leader(self) -> str | None:
        return self._admin.read(budget=SOON).leader_name

    def configure(self, **changes: object) -> None:
        config = self._admin.read(budget=SOON).config
        if config is None:  # there is nothing to edit until a leader has written the settings
            return
        self._admin.write_config({**config, **changes}, budget=SOON)
        self._world.keep_leases()

    def resume(self) -> None:
        """Ends maintenance mode. If the DCS has lost the settings, an agent must do that, as `pgctl resume` knows."""

        def ask_paused_agent() -> None:
            paused = (node for node in self._nodes.values() if node.listens and node.agent.settings.pause)
            self._send(next(paused, None), "PATCH", schema.CONFIG, {"pause": None})

        if self._admin.read(budget=SOON).config is None:
            self._world.at(AGENTS_START_WITHIN, ask_paused_agent)
        self.configure(pause=False)

    def _send(self, node: Node | None, method: str, path: str, body: dict[str, object]) -> bool:
        """Sends a request to that member's agent, if it listens, and tells the answer in the story."""
        if node is None or not node.listens:
            return False
        call = ApiCall(node.name, f"http://{node.name}:8008/patroni", method, path, body)

        def send() -> None:
            (result,) = self._client.call_all((call,), budget=PATIENCE)
            answer = f"{result.response.status} {result.response.text}" if result.response else result.problem
            self._world.tell(f"{node.name} answers {method} {path}: {answer}")

        self._process.spawn(path, send)
        return True

    def _schedule_restart(self, act: Act) -> bool:
        body = {"schedule": self._wall(act.number).isoformat(), "in_turn": True}
        sent = [self._send(node, "POST", schema.RESTART, body) for node in self._nodes.values()]
        return any(sent)

    def _drain(self, act: Act, node: Node) -> bool:
        """Makes the requests of `pgctl drain` and `undrain`, and repeats them as a person would."""
        ends_at = self._world.now + act.lasts

        def proceed(*, is_first: bool = False) -> None:
            drain = self._admin.read(budget=SOON).drains.get(node.name)
            if drain is not None and (self._world.now >= ends_at or self._world.record.healed_at):
                for each in self._nodes.values():
                    self._send(each, "POST", schema.DRAIN, {"step": "end", "member": node.name})
            elif drain is not None and is_first and self.leader == node.name:
                self._world.note(ActBegan(self._world.now, "switchover", node.name, self._world.now, order=True))
                self._ask_for(act, FailoverRequest(node.name))
            elif drain is not None and not drain.complete:
                self._send(node, "POST", schema.DRAIN, {"step": "complete", "member": node.name})
            if drain is not None or self._world.now < ends_at + PATIENCE:  # a stalled agent may still store the mark
                self._world.at(2.0, proceed)

        self._world.at(0.5, lambda: proceed(is_first=True))
        return self._send(node, "POST", schema.DRAIN, {"step": "begin", "member": node.name, "seconds": act.lasts})

    def _reinitialize(self, act: Act, node: Node) -> bool:
        body = {"force": act.number > 10, "accept_data_loss": act.number > 20}
        return self._send(node, "POST", schema.REINITIALIZE, body)

    def _ask_for(self, act: Act, request: FailoverRequest) -> None:
        """Asks the leader, else the candidate or any member. If no agent answers, the request goes into the DCS."""
        names = (self.leader, request.candidate, *self._nodes)
        answering = [node for name in names if (node := self._nodes.get(name)) and node.listens and not node.frozen]
        if act.number == WRITTEN or not answering:
            now = self._world.now
            self._world.note(ActBegan(now, modes.WRITTEN_REQUEST, "", now, order=True))
            self._admin.write_failover_request(request, budget=SOON)
            self._world.keep_leases()
            return
        at = request.scheduled_at
        body = {"leader": request.leader, "candidate": request.candidate, "scheduled_at": at and at.isoformat()}
        body |= {"site": request.site} if request.site else {}
        self._send(answering[0], "POST", schema.SWITCHOVER if request.switchover else schema.FAILOVER, body)

    def _switch(self, act: Act, node: Node, at: datetime | None = None) -> bool:
        """To the member that is struck, or mostly to its site if it has one; where that one leads, to whoever is fit.

        Without a leader it would be a failover.
        """
        leader = self.leader or self._failsafe_leader()
        if leader is None:
            return False
        site = None if act.number == BY_NAME else self._world.record.sites.get(node.name)
        candidate = None if site or node.name == leader else node.name
        self._ask_for(act, FailoverRequest(leader, candidate, at, site=site))
        return True

    def _failsafe_leader(self) -> str | None:
        """Returns the primary that continues without the leader lock."""
        named = self._admin.read(budget=SOON).failsafe_members
        return next((name for name, node in self._nodes.items() if name in named and node.server.writable), None)

    def _upgrade(self, way: str = IN_PLACE, *, keep: bool = False) -> bool:
        node = self._nodes.get(self.leader or "")
        if node is None:
            return False
        body = {"to": node.server.version // 10000 + 2, "way": way, "way_back": keep, "copies": self._roomy()}
        return self._send(node, "POST", "/upgrade", body)

    def _go_back(self) -> bool:
        kept = self._admin.read(budget=SOON).upgrade.keeper != ""
        body = {"way": BACK, "copies": self._roomy()}
        return kept and self._send(self._nodes.get(self.leader or ""), "POST", "/upgrade", body)

    def _roomy(self) -> list[str]:
        """Who has room for a copy of another version's data."""
        return [name for name in sorted(self._nodes) if self._world.random.random() < 0.8]

    def finish_upgrades(self) -> None:
        """From now on no way back is kept."""
        cluster = self._admin.read(budget=SOON)
        found = cluster.upgrade
        if found.keeper and found.step == Step.DONE:
            given_up = found._replace(rollback_step=Step.GIVEN_UP, fault="")
            self._admin.write_upgrade(given_up, expect=cluster.revision("upgrade"), budget=SOON)
        self._world.at(3.0, self.finish_upgrades)

    def _wall(self, after: float) -> datetime:
        return datetime.fromtimestamp(self._world.clock.wall() + after, UTC)

    def _pause(self, lasts: float) -> None:
        self.configure(pause=True)
        self._world.at(lasts, self.resume)

    def _set_oddly(self, act: Act) -> None:
        """A value that cannot be taken, until somebody notices."""
        name, value = ODD[act.number]
        before = (self._admin.read(budget=SOON).config or {}).get(name)
        self.configure(**{name: value})

        def mend() -> None:
            if (self._admin.read(budget=SOON).config or {}).get(name) == value:
                self.configure(**{name: before})

        self._world.at(act.lasts, mend)

    def _slots(self, node: Node, names: tuple[str, ...]) -> bool:
        """Somebody makes slots by hand."""
        up = node.server.phase in (Phase.PRIMARY, Phase.STANDBY)
        for name in names if up else ():
            node.server.slots.setdefault(name, node.server.flushed)
            self._world.note(SlotChanged(self._world.now, node.name, name, True))
        return up

    def _come_and_go(self) -> None:
        """Another member registers, and is never heard of again; its slots are retained for a while."""
        self.configure(member_slots_ttl=RETAINED)
        found = Member(MemberName(modes.GONE), "postgres://z:5432/postgres", "http://z:8008/patroni", state=State.STOPPED)
        self._admin.write_member(found, ttl=Seconds(5), budget=SOON)
        self._world.keep_leases()
        for node in self._nodes.values():
            if node.server.writable:
                self._slots(node, (modes.GONE,))
