"""The probes of one simulated agent: `pgctl.agent.workers.host_watch` under virtual time, with false suspicions."""

from types import SimpleNamespace
from typing import Any

from pgctl.agent import leadership
from pgctl.ha.sync.host_loss import CALM, HASTY, Watch


class ProbesModel:
    """A host is silent if it is off, frozen or cut off; or while the node `suspects` it, for no reason."""

    def __init__(self, agent: Any) -> None:
        self._agent, self._node = agent, agent.node
        self.watch = Watch()
        self.silent: frozenset[str] = frozenset()
        self._answered: dict[str, float] = {}
        self._isolated = False

    def turn(self) -> None:
        agent, now, hosts = self._agent, self._node.world.now, self.watch.hosts
        answers = {name: now for name in hosts if self._answers(name)}
        self._answered = {name: at for name, at in self._answered.items() if name in hosts} | answers
        missed = {name: (now - at - CALM) / HASTY for name, at in self._answered.items()}
        silent = frozenset(name for name in missed.keys() - answers if missed[name] > self.watch.silent_after)
        silent |= self.silent & missed.keys() - answers.keys()
        if silent != self.silent:
            self.silent = silent
            agent.ring()
        alone = 0 < self.watch.isolated_after < min(missed.values(), default=0)
        if alone and not self._isolated and self._node.cut_from_store:
            services = SimpleNamespace(**vars(agent.services), wakeup=SimpleNamespace(set=agent.ring))
            leadership.end_isolated(services, agent.settings)
        self._isolated = alone
        agent.heart_later(HASTY if len(answers) < len(hosts) else CALM, self.turn)

    def _answers(self, name: str) -> bool:
        node, other = self._node, self._node.peers.get(name)
        up = other is not None and other.host_up and not other.server.frozen
        return up and node.world.linked(node.name, name) and not node.suspects
