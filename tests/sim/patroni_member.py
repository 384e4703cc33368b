"""A simulated member that the command line takes for Patroni: its status, and the key that it writes late.

pgctl's agent works underneath, and the other agents see that one. So a history keeps all its invariants, and only the
commands meet Patroni: in the DCS through `as_seen`, and on the network through `patroni_api`.
tests/contract/test_contract_patroni.py holds both to the real Patroni. The agents notice only that it cannot vouch.
"""

import json
from collections.abc import Container, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any
from unittest.mock import patch

from pgctl.agent.api import status as api_status
from pgctl.dcs import keys
from pgctl.dcs.store import Item, Snapshot
from pgctl.ha.outage import leader_records
from pgctl.ha.reporting import member_key
from pgctl.ha.types.jobs import Promote, Restart
from pgctl.model.members.member import State
from pgctl.model.server.server_state import Phase
from pgctl.model.stored.cluster import Revision
from tests.sim import patroni_model, stored

LOOKS_EVERY = 0.1
"""Seconds between two checks whether a cycle is due."""
_PENDING = ("pending_restart", "pending_restart_reason")
_QUERIED = ("postmaster_start_time", "server_version", "xlog", "timeline", "replication", "replication_state")


@contextmanager
def without_leader_record(names: Container[str]) -> Iterator[None]:
    """Meanwhile these members keep no leader record, and their keys say so."""

    def member(view: Any, member=member_key.member) -> Any:
        return member(view)._replace(keeps_leader_record=False) if view.me in names else member(view)

    def update(view: Any, decision: Any, update=leader_records.update) -> Any:
        return None if view.me in names else update(view, decision)

    with patch.object(member_key, "member", member), patch.object(leader_records, "update", update):
        yield


class Patroni:
    """It runs a cycle once a `loop_wait`, and sooner only for another leader, the end of a job, or a request that wakes it.

    Only a cycle writes the key, and notices that a restart is pending. The status is current in everything else.
    """

    def __init__(self, node: Any, version: str) -> None:
        self.node = node
        self.version = version
        self.key: Item | None = None
        self._world = node.world
        self._restarted_by = 0
        """The agent, by its number, that carries out a request to restart."""
        self.next_cycle = 0.0
        self._awaited: tuple[object, ...] = ()
        self._pending: dict[str, object] = {}
        self._postmaster = 0
        """The postmaster for which `_pending` was noticed."""
        self._has_restart_failed = False
        self._world.at(LOOKS_EVERY, self._run)

    # --- cycles -----------------------------------------------------------------------------------------------------

    def _run(self) -> None:
        node = self.node
        self._world.at(LOOKS_EVERY, self._run)
        if not node.listens or node.frozen or not node.reaches_dcs:
            return
        awaited = (stored.holder(self._world.shared_store), node.lives, node.agent.services.jobs.running is None)
        has_begun_job = awaited[:2] == self._awaited[:2] and not awaited[2]
        is_woken = awaited != self._awaited and not has_begun_job
        self._awaited = awaited
        if is_woken or self._world.now >= self.next_cycle:
            self._cycle()

    def _cycle(self) -> None:
        self.next_cycle = self._world.now + stored.read_settings(self._world.shared_store).loop_wait
        is_old = self.version == patroni_model.OLD
        if not is_old:
            self._notice_pending()
        self.write_key()
        if is_old:  # it applies new settings after the cycle, so its key shows them in the next one
            self._notice_pending()

    def wake(self) -> None:
        self.next_cycle = 0.0

    def _notice_pending(self) -> None:
        status = self._agents_status()
        if "xlog" in status:
            self._pending = {name: status[name] for name in _PENDING if name in status}
            self._postmaster = self.node.server.born

    def write_key(self) -> None:
        shared_store = self._world.shared_store
        name = keys.member(self.node.name)
        if name not in shared_store.rows:
            return
        has_action = self.action is not None and not isinstance(self._job, Promote)
        has_received = self.node.server.look().receive_lsn is not None
        agents_key = shared_store.rows[name].value
        text = patroni_model.key(agents_key, self.status(), self.version, has_action=has_action, has_received=has_received)
        if self.key is None or self.key.value != text:
            with shared_store.changing:
                shared_store._record([name])  # for those who watch
            self.key = Item(text, Revision(shared_store.revision))

    # --- what it does now -------------------------------------------------------------------------------------------

    @property
    def _job(self) -> object:
        running = self.node.agent.services.jobs.running
        return running and running.job

    @property
    def is_restarting(self) -> bool:
        return self._restarted_by == self.node.lives or isinstance(self._job, Restart)

    @property
    def action(self) -> str | None:
        """The name of the one long action that it has time for."""
        return "restart" if self.is_restarting else self._job and self._job.name

    def begin_restart(self) -> None:
        self._restarted_by = self.node.lives

    def end_restart(self, *, has_failed: bool) -> None:
        self._restarted_by = 0
        self._has_restart_failed = has_failed
        if not self.node.server.running:
            self._pending = {}
        self.wake()

    # --- the status -------------------------------------------------------------------------------------------------

    def status(self) -> dict[str, Any]:
        """Returns the body of `GET /patroni`."""
        server = self.node.server
        status = self._agents_status()
        state = self._state(status["state"])
        left_out = set() if state in (State.RUNNING, State.RESTARTING) else set(_QUERIED)
        if server.born == self._postmaster:
            status = {name: value for name, value in status.items() if name not in _PENDING} | self._pending
        elif state != State.RUNNING:  # every start clears it, before the server has shown that it runs with the change
            left_out.update(_PENDING)
        status = {name: value for name, value in status.items() if name not in left_out} | {"state": state}
        return json.loads(patroni_model.document(json.dumps(status), self.version))

    def _state(self, agents_state: str) -> str:
        server = self.node.server
        if self.is_restarting:
            is_new = server.born != self._postmaster
            return State.STARTING if is_new or server.phase is Phase.STARTING else State.RESTARTING
        if server.running:
            self._has_restart_failed = False
        return patroni_model.restart_failed(self.version) if self._has_restart_failed else agents_state

    def _agents_status(self) -> dict[str, Any]:
        """Patroni queries its server for each answer."""
        node = self.node
        self._world.catch_up()
        snapshot = node.agent.services.published_state.read()
        probed = node.server.look(self._world.replication.senders(node.server))
        view = replace(snapshot.view, server=probed, now=node.clock.now(), job=node.agent.services.jobs.running)
        return api_status.status(replace(snapshot, view=view), node.clock.now())


def as_seen(world: Any, snapshot: Snapshot) -> Snapshot:
    """Returns the keys of the cluster as the command line reads them."""
    members = {name: node.patroni for name, node in world.nodes.items() if node.patroni is not None}
    items = dict(snapshot.items)
    for name, patroni in members.items():
        if items.pop(keys.member(name), None) and patroni.key is not None:
            items[keys.member(name)] = patroni.key
    if members and len(members) == len(world.nodes):
        version = members.get(stored.holder(world.shared_store), members[min(members)]).version
        values = patroni_model.cluster_keys({key: item.value for key, item in items.items()}, version)
        items = {key: Item(value, items[key].revision) for key, value in values.items()}
    return snapshot._replace(items=items)
