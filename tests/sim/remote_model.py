"""The remote primary that a simulated standby cluster follows: a server outside of it, with troubles of its own.

Its clients write to it as long as it is up, and what they are told is its own cluster's business. It can crash and come
back, be out of reach, and be replaced: another server of its cluster is promoted in its place, which had not got all of
its log. Then a standby cluster may be ahead of it, on a branch that has ended.
"""

from collections.abc import Callable, Iterable
from typing import Any

from pgctl.ha.replication.remote_primary import NAME
from pgctl.model.server.server_state import Phase
from pgctl.model.wal.lsns import Lsn
from pgctl.pair.agent import remote_primary
from pgctl.pair.readiness import RemoteState
from tests.sim.postgres_model import Server, position

IDENTIFIER = "7000000000000000042"
SECTION = {"host": "remote", "port": 5432}
APART = 100
MOST_LOST = 30
"""Records that its successor may lack."""


class Remote:
    """`members` are the hosts that may be cut off from it."""

    def __init__(self, world: Any, members: Iterable[str]) -> None:
        self._world, self._members = world, tuple(members)
        self.server = world.servers.setdefault(NAME, Server(NAME))
        self.server.initdb(IDENTIFIER)

    def strikes(self, lasts: float) -> dict[str, Callable[[], None]]:
        """What can happen to it, by the kind of the act."""
        return {
            "remote crashes": lambda: self._crash(lasts),
            "remote stops": lambda: self._stop(lasts),
            "remote out of reach": lambda: self._cut(lasts),
            "remote replaced": self._replace,
        }

    def _crash(self, lasts: float) -> None:
        self.server.crash()
        self._world.at(lasts, self.restart)

    def _stop(self, lasts: float) -> None:
        self.server.begin_stop()
        self._world.replication.drain(self.server)
        self.server.end_stop()
        self._world.at(lasts, self.restart)

    def restart(self) -> None:
        """As its own agent would bring it back: as a primary, on the same timeline."""
        if self.server.phase is Phase.DOWN:
            self.server.start(standby=False)
            self.server.come_up()

    def _cut(self, lasts: float) -> None:
        links = {frozenset((name, NAME)) for name in self._members}
        self._world.cut_links |= links
        self._world.at(lasts, lambda: self._world.cut_links.difference_update(links))

    def _replace(self) -> None:
        """Failover over there: the successor opens a new timeline where its log ends.

        Its number is far from those that this cluster may open: two of one number can be told apart by nobody.
        """
        server = self.server
        server.crash()
        lost = min(len(server.wal), self._world.random.randrange(MOST_LOST))
        del server.wal[len(server.wal) - lost :]
        server.switches = [(line, at) for line, at in server.switches if at <= len(server.wal)]
        server.start(standby=True)
        server.come_up()
        server.promote()
        server.timeline += APART


# --- what a standby leader finds when it examines the remote primary ----------------------------------------------------


def _probe(instance: Any, _upstream: object) -> tuple[RemoteState, Lsn]:
    instance.work(0.002, 0.05)
    world = instance.world
    server = world.servers.get(NAME)
    if server is None or not world.linked(instance.node.name, NAME):
        return RemoteState.UNKNOWN, Lsn(0)
    return (RemoteState.WRITABLE, position(server.flushed)) if server.running else (RemoteState.STOPPED, Lsn(0))


def _ends_with_shutdown(instance: Any, *_: object) -> bool:
    server = instance.world.servers[NAME]
    return server.shut_down and instance.model.wal == server.wal


SUBSTITUTES = (
    (remote_primary, "_probe_server", _probe),
    (remote_primary, "_ends_with_shutdown", _ends_with_shutdown),
    (remote_primary, "_hazard_and_losses", lambda *_: (None, ())),
)
