"""What an operator does to a cluster, and what comes and goes there: wishes, settings, orders, slots made by hand.

`faults` strikes with it as with everything else. The operator's own way to the store always works.
"""

from collections.abc import Callable
from datetime import UTC, datetime

from pgctl.dcs.cluster_store import ClusterStore
from pgctl.ha.types.view import ReinitRequest, RestartRequest
from pgctl.model.cluster import Cluster
from pgctl.model.failover_request import FailoverRequest
from pgctl.model.member import Member, MemberName, State
from pgctl.model.server import Phase
from pgctl.model.upgrade import FORMAT, IN_PLACE, LIVE, Step, UpgradePlan
from pgctl.primitives.units import Seconds
from pgctl.upgrade.rules import parts
from tests.sim import modes
from tests.sim.generators import Act
from tests.sim.node import Node
from tests.sim.record_agents import SlotChanged
from tests.sim.remote_model import SECTION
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
DROPPED_AFTER = 30.0
"""Seconds after which an order that was not taken up is dropped."""


class Operator:
    """`admin` is its way to the store."""

    def __init__(self, world: World, nodes: dict[str, Node], admin: ClusterStore) -> None:
        self._world, self._nodes, self._admin = world, nodes, admin
        self._orders = 0

    def strikes(self, act: Act, node: Node) -> dict[str, Strike]:
        """What an act on a member comes to, by its kind."""
        return {
            "promote cluster": lambda: self.configure(standby_cluster=None),
            "demote cluster": lambda: self.configure(standby_cluster=SECTION),
            "switchover": lambda: self._switch(node),
            "scheduled switchover": lambda: self._switch(node, self._wall(act.number)),
            "failover": lambda: self._ask_for(FailoverRequest(None, node.name)),
            "pause": lambda: self._pause(act.lasts),
            "restart": lambda: self._order(node, RestartRequest(self._next())),
            "reinitialize": lambda: self._order(node, ReinitRequest(self._next(), force=act.number > 10)),
            "stray slots": lambda: self._slots(node, (modes.KEPT, modes.STRAY)),
            "gone member": self._come_and_go,
            "upgrade in place": self._upgrade,
            "upgrade live": lambda: self._upgrade(LIVE, keep=act.number > 5),
            "go back": self._go_back,
            "odd setting": lambda: self._set_oddly(act),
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

    def _next(self) -> int:
        self._orders += 1
        return self._orders

    def _ask_for(self, request: FailoverRequest) -> None:
        self._admin.write_failover_request(request, budget=SOON)
        self._world.keep_leases()

    def _switch(self, node: Node, at: datetime | None = None) -> bool:
        """To the member that is struck; where that one leads, to whoever is fit. Without a leader it would be a failover."""
        leader = self.leader
        if leader is None:
            return False
        self._ask_for(FailoverRequest(leader, node.name if node.name != leader else None, at))
        return True

    def _upgrade(self, way: str = IN_PLACE, *, keep: bool = False) -> bool:
        """As the leader's agent takes the order."""
        cluster = self._admin.read(budget=SOON)
        node = self._nodes.get(cluster.leader_name or "")
        under_way = cluster.upgrade.open or cluster.upgrade.keeper != ""
        if node is None or not node.server.writable or under_way or cluster.settings.pause:
            return False
        to = node.server.version // 10000 + 2
        plan = UpgradePlan(to, way, leader=node.name, old=node.server.identifier or "", former=node.server.version // 10000)
        if way == LIVE:
            first, copies = parts.assign(cluster, node.name, self._roomy())
            if first is None or self._nodes[first].tags.nofailover:
                return False
            plan = plan._replace(first=first, copies=copies, back=node.name if keep else "", format=FORMAT)
        return self._order_upgrade(cluster, plan)

    def _order_upgrade(self, cluster: Cluster, plan: UpgradePlan) -> bool:
        self._admin.write_upgrade(plan, expect=cluster.revision("upgrade"), budget=SOON)
        self._world.keep_leases()
        return True

    def _go_back(self) -> bool:
        cluster = self._admin.read(budget=SOON)
        found, node = cluster.upgrade, self._nodes.get(cluster.leader_name or "")
        if not found.keeper or found.back_step != Step.FOLLOWING or cluster.settings.pause:
            return False
        if node is None or not node.server.writable or cluster.member(MemberName(found.keeper)) is None:
            return False
        copies = parts.able_to_clone(cluster, (node.name, found.keeper), self._roomy())
        return self._order_upgrade(cluster, found.turned(Step.FOLLOWING)._replace(copies=copies))

    def _roomy(self) -> list[str]:
        """Who has room for a copy of another version's data."""
        return [name for name in sorted(self._nodes) if self._world.random.random() < 0.8]

    def finish_upgrades(self) -> None:
        """From now on no way back is kept."""
        cluster = self._admin.read(budget=SOON)
        found = cluster.upgrade
        if found.keeper and found.step == Step.DONE:
            self._order_upgrade(cluster, found._replace(back_step=Step.GIVEN_UP, fault=""))
        self._world.at(3.0, self.finish_upgrades)

    def _wall(self, after: float) -> datetime:
        return datetime.fromtimestamp(self._world.clock.wall() + after, UTC)

    def _pause(self, lasts: float) -> None:
        self.configure(pause=True)
        self._world.at(lasts, lambda: self.configure(pause=False))

    def _set_oddly(self, act: Act) -> None:
        """A value that cannot be taken, until somebody notices."""
        name, value = ODD[act.number]
        before = (self._admin.read(budget=SOON).config or {}).get(name)
        self.configure(**{name: value})

        def mend() -> None:
            if (self._admin.read(budget=SOON).config or {}).get(name) == value:
                self.configure(**{name: before})

        self._world.at(act.lasts, mend)

    def _order(self, node: Node, order: RestartRequest | ReinitRequest) -> bool:
        """An order that was not taken up in time is dropped."""
        agent = node.agent
        if agent is None or not agent.alive or agent.order is not None:
            return False
        agent.order = order
        agent.ring()

        def drop() -> None:
            if agent.order is order:
                agent.order = None

        self._world.at(DROPPED_AFTER, drop)
        return True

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
        found = Member(MemberName(modes.GONE), "postgres://d:5432/postgres", "http://d:8008/patroni", state=State.STOPPED)
        self._admin.write_member(found, ttl=Seconds(5), budget=SOON)
        self._world.keep_leases()
        for node in self._nodes.values():
            if node.server.writable:
                self._slots(node, (modes.GONE,))
