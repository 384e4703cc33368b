"""Patroni's REST API on a simulated member. It answers as Patroni does, and has the agent underneath do the work.

Patroni has none of our guards, so a request that it accepts is passed on with each of them overridden.
"""

import json
from collections.abc import Mapping
from email.utils import formatdate
from typing import Any
from urllib.parse import urlsplit

from pgctl.dcs import keys
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.settings.settings_table import SyncMode
from pgctl.model.values import merge
from pgctl.primitives.net import Response
from pgctl.primitives.units import version_number
from pgctl.rest import operations, schema
from tests.sim import patroni_model, scheduler, stored

Answer = tuple[int, str]
_DOCUMENTS = (schema.LIVENESS, schema.READINESS, schema.CLUSTER, schema.HISTORY, schema.CONFIG, schema.FAILSAFE)
_HEALTH_WORDS = ("leader", "master", "primary", "replica", "read-", "health", "sync", "quorum")
_UNSUPPORTED = 501, "<p>Error code explanation: 501 - Server does not support this operation.</p>"


def serve(patroni: Any, method: str, target: str, body: bytes | None, sender: str, headers: Mapping[str, str]) -> Response:
    """Of the headers only the sender's name is passed on, for the record. So no premise is checked."""
    status, text = _Request(patroni, method, target, json.loads(body or "{}"), sender, headers.get("from", "")).answer()
    return Response(status, {"date": formatdate(patroni.node.clock.wall(), usegmt=True)}, text.encode())


class _Request:
    """It runs in a thread of the member's agent."""

    def __init__(self, patroni: Any, method: str, target: str, body: dict[str, Any], sender: str, user: str) -> None:
        self._patroni = patroni
        self._agent = patroni.node.agent
        self._shared_store = patroni.node.world.shared_store
        self._method = method
        self._target = target
        self._path = "/" + urlsplit(target).path.strip("/").partition("/")[0]
        self._body = body
        self._sender = sender
        self._user = user

    def answer(self) -> Answer:
        if self._method == "GET":
            return self._get()
        routes = {
            ("POST", schema.RESTART): self._restart,
            ("DELETE", schema.RESTART): self._cancel_restart,
            ("POST", schema.REINITIALIZE): self._reinitialize,
            ("POST", schema.SWITCHOVER): self._change_leader,
            ("POST", schema.FAILOVER): self._change_leader,
            ("DELETE", schema.SWITCHOVER): self._cancel_switchover,
            ("POST", schema.RELOAD): lambda: (202, ApiAnswer.RELOAD_SCHEDULED),
            ("PATCH", schema.CONFIG): self._configure,
            ("PUT", schema.CONFIG): self._configure,
        }
        return routes.get((self._method, self._path), lambda: _UNSUPPORTED)()

    def _pass_on(self, body: dict[str, Any] | None = None) -> Answer:
        target = self._target if self._method == "GET" else self._path
        sent = None if body is None else json.dumps(body).encode()
        response = self._agent.rest.serve(self._method, target, sent, self._sender, {"from": self._user})
        return response.status, response.text

    def _get(self) -> Answer:
        """A path that Patroni does not know is a health check that fails."""
        if self._path in _DOCUMENTS:
            return self._pass_on()
        code = 200 if self._path == schema.STATUS else 503
        if self._path == "/" or any(word in self._path for word in _HEALTH_WORDS):
            code, _ = self._pass_on()
        return code, json.dumps(self._patroni.status())

    def _configure(self) -> Answer:
        """Patroni checks no value."""
        document = self._body
        if self._method == "PATCH":
            if keys.CONFIG not in self._shared_store.rows:  # there is nothing to patch
                return 503, "Service Unavailable"
            document, _ = merge.merge_patch(json.loads(self._shared_store.rows[keys.CONFIG].value), self._body)
            self._patroni.wake()
        with self._shared_store.changing:
            self._shared_store.write(keys.CONFIG, json.dumps(document))
        return 200, json.dumps(document)

    # --- restart and reinitialize -----------------------------------------------------------------------------------

    def _restart(self) -> Answer:
        patroni = self._patroni
        if (refusal := self._invalid_restart()) is not None:
            return 400, refusal
        if "schedule" in self._body:
            return self._change_schedule(self._body | ({"role": "primary"} if self._body.get("role") == "master" else {}))
        if not self._meets_conditions():
            return 503, ApiAnswer.CONDITIONS_UNMET
        if patroni.action is not None:
            return 503, f"{patroni.action} {ApiAnswer.BUSY}"
        patroni.begin_restart()
        if patroni.node.server.standby and self._is_lock_unheld():
            status, text = self._restart_without_agent()
        else:
            status, text = self._pass_on({name: value for name, value in self._body.items() if name == "timeout"})
        is_known = status == 200 or text == ApiAnswer.STILL_STARTING
        patroni.end_restart(has_failed=not is_known)
        return (status, text) if is_known else (503, ApiAnswer.RESTART_FAILED)

    def _is_lock_unheld(self) -> bool:
        """Returns whether there is no leader, or only one that lacks the DCS."""
        peers = self._patroni.node.peers.values()
        return stored.holder(self._shared_store) is None or any(each.leads_in_failsafe_mode for each in peers)

    def _restart_without_agent(self) -> Answer:
        """Patroni restarts a standby while nobody holds the lock. Our agent refuses that, but starts one that is down."""
        node = self._patroni.node
        born = node.server.born
        gives_up_at = node.world.now + 30.0
        node.stop_server()
        while node.world.now < gives_up_at and (node.server.born == born or not node.server.standby):
            scheduler.sleep(0.1)
        return (200, "restarted successfully") if node.server.standby else (503, ApiAnswer.RESTART_FAILED)

    def _invalid_restart(self) -> str | None:
        for name, value in self._body.items():
            if name == "in_turn":
                return f"Unknown filter for the scheduled restart: {name}"
            if name == "role" and self._patroni.version == patroni_model.OLD:
                if value not in ("master", "primary", "replica"):
                    return "PostgreSQL role should be either primary or replica"
                continue
            try:
                operations._read_restart_field(self._body, name)
            except ValueError as error:
                return str(error)
        return None

    def _meets_conditions(self) -> bool:
        """`restart_pending` is a condition whatever its value."""
        status = self._patroni.status()
        below = self._body.get("postgres_version")
        return (
            self._body.get("role", status["role"]) == status["role"]
            and (below is None or self._patroni.node.server.version < version_number(below))
            and ("restart_pending" not in self._body or "pending_restart" in status)
        )

    def _cancel_restart(self) -> Answer:
        """A restart that has begun cannot be withdrawn."""
        if "scheduled_restart" not in self._patroni.status():
            return 404, "no restarts are scheduled"
        return self._change_schedule(None)

    def _change_schedule(self, body: dict[str, Any] | None) -> Answer:
        """The key shows the change by the time of the answer."""
        answer = self._pass_on(body)
        scheduler.sleep(0.1)  # for the agent's cycle
        self._patroni.write_key()
        return answer

    def _reinitialize(self) -> Answer:
        patroni = self._patroni
        is_forced = bool(self._body.get("force"))
        is_standby = stored.holder(self._shared_store) not in (None, patroni.node.name)
        if is_standby and patroni.action is not None and not is_forced:
            return 503, f"{patroni.action} {ApiAnswer.BUSY}"
        from_leader = bool(self._body.get("from_leader"))
        status, text = self._pass_on({"force": is_forced, "from_leader": from_leader, "accept_data_loss": True})
        return (200, "reinitialize started") if status < 400 else (503, text)

    # --- switchover and failover ------------------------------------------------------------------------------------

    def _change_leader(self) -> Answer:
        """Polls the leader lock once a second. So it reports success while the new leader may still be in recovery."""
        leader = stored.holder(self._shared_store)
        candidate = self._body.get("candidate") or self._body.get("member")
        is_switchover = bool(self._body.get("leader"))
        action, done = ("Switchover", "switched over") if is_switchover else ("Failover", "failed over")
        known = {name: self._body[name] for name in ("leader", "candidate", "member", "scheduled_at") if name in self._body}
        if known.get("scheduled_at"):
            return self._pass_on(known)
        if is_switchover and known["leader"] == leader and self._is_asynchronous(candidate):
            return 412, "candidate name does not match with sync_standby"
        if is_switchover and known["leader"] == candidate == leader and self._patroni.version == patroni_model.OLD:
            return 503, ApiAnswer.SWITCHOVER_FAILED

        answers: list[Answer] = []
        unguarded = known | {"allow_slot_loss": True, "allow_hazard": True}
        self._agent.process.spawn("rest", lambda: answers.append(self._pass_on(unguarded)))
        self._patroni.wake()
        for _ in range(2 * max(10, int(self._agent.settings.loop_wait))):
            scheduler.sleep(1.0)
            holder = stored.holder(self._shared_store)
            if holder not in (None, leader):
                if candidate in (None, holder):
                    return 200, f'Successfully {done} to "{holder}"'
                return 200, f'{done.capitalize()} to "{holder}" instead of "{candidate}"'
            if answers and ApiAnswer.STATUS_UNKNOWN not in answers[0][1]:
                return answers[0] if answers[0][0] in (400, 412) else (503, f"{action} failed")
        return 503, f"{action} {ApiAnswer.STATUS_UNKNOWN}"

    def _is_asynchronous(self, candidate: str | None) -> bool:
        """Whether synchronous mode bars that candidate. Our leader would first make it synchronous."""
        is_barring = self._agent.settings.synchronous_mode is SyncMode.ON
        return is_barring and bool(candidate) and not stored.sync(self._shared_store).is_standby(candidate)

    def _cancel_switchover(self) -> Answer:
        request = stored.failover_request(self._shared_store)
        if request is None or request.scheduled_at is None:
            return 404, "no switchover is scheduled"
        return self._pass_on()
