"""Polls the cluster and delivers its alerts, in a thread of its own. `verdict.alerts` decides what is sent, and by whom."""

import logging
from collections.abc import Mapping
from contextlib import closing

from pgctl.agent.api import overview
from pgctl.agent.api.members import NO_ANSWERS, Members
from pgctl.agent.shared.command_queue import Command
from pgctl.agent.shared.services import SharedServices
from pgctl.agent.workers.long_commands import LongCommands
from pgctl.model.values.setting_types import Notify
from pgctl.postgresql import run
from pgctl.primitives import net
from pgctl.primitives.errors import NoReply, NotSent, PgctlError
from pgctl.primitives.units import Seconds
from pgctl.verdict import alerts, heartbeat
from pgctl.verdict.alerts import Alert, Alerting
from pgctl.verdict.reading import Reading

log = logging.getLogger(__name__)

POLL_EVERY = 5.0
_DELIVER_WITHIN = Seconds(10.0)


class Notifier:
    """Does nothing while the setting `notify` is absent."""

    def __init__(self, services: SharedServices) -> None:
        self._services = services
        self._members = Members(services.client, services.clock)
        self._state = Alerting(restarted=True)
        self._beat_at = 0.0

    def poll(self) -> None:
        """Judges the cluster, and sends the alert and the heartbeat that are due, if they fall to this member."""
        target = self._services.published_state.last_view.settings.notify or Notify()
        self._alert(target)
        if target.heartbeat and self._services.clock.now() >= self._beat_at:
            self._beat(target.heartbeat)

    def _beat(self, url: str) -> None:
        began = self._services.clock.now()
        if not heartbeat.falls_to(self._services.name, self._read(self._members)):
            return
        try:
            self._request("the heartbeat URL", url)
            self._beat_at = began + heartbeat.EVERY - POLL_EVERY  # the poll after that is still within the minute
        except PgctlError as error:
            self._beat_at = began + heartbeat.AGAIN
            log.warning("a heartbeat was not delivered, and will be tried again  why=%s", error)

    def _alert(self, target: Notify) -> None:
        services = self._services
        if not (target.url or target.command):
            unread = services.published_state.read().cluster is None
            self._state, services.published_state.alerts = Alerting(restarted=unread), None
            return
        self._state, alert = alerts.step(self._state, services.name, self._read(self._members), services.clock.now())
        if alert is not None:
            try:
                self._deliver(target, alert)
                self._state = alerts.delivered(self._state, alert, services.clock.now())
                log.info("sent an alert  event=%s", alert.kind)
            except PgctlError as error:
                self._state = alerts.failed(self._state, str(error), services.clock.now())
                log.warning("an alert was not delivered, and will be tried again  event=%s why=%s", alert.kind, error)
        services.published_state.alerts = alerts.to_mapping(self._state)

    def test(self, _runner: LongCommands, _command: Command) -> Mapping[str, object]:
        """Sends a test alert the way a real one goes. Raises PgctlError."""
        services = self._services
        target = services.published_state.last_view.settings.notify
        if target is None:
            raise PgctlError("the setting `notify` is not set")
        if target.url or target.command:
            self._deliver(target, alerts.trial(services.name, self._read(Members(services.client, services.clock))))
        if target.heartbeat:
            self._request("the heartbeat URL", target.heartbeat)
        self._state = self._state._replace(failure="", retry_at=0.0)
        return {"sent": True}

    def _read(self, members: Members) -> Reading:
        published, clock = self._services.published_state, self._services.clock
        cluster = published.read().cluster
        heard = members.hear(cluster, self._services.name) if cluster is not None else NO_ANSWERS
        return overview.reading(published.read(), heard, clock.now(), clock.wall())

    def _deliver(self, target: Notify, alert: Alert) -> None:
        """Raises PgctlError. Its text holds neither the URL's path nor the program's output: they may be secret."""
        if target.url:
            self._request("the webhook", target.url, net.json_body(alerts.body(alert)))
            return
        instance = self._services.server.instance
        words = [*run.split(target.command), alert.kind, alert.cluster, alert.text]
        if not (done := instance.run_script(words, instance.after(_DELIVER_WITHIN))).ok:
            raise PgctlError(f"{words[0]} exited with status {done.status}")

    def _request(self, what: str, url: str, body: bytes | None = None) -> None:
        """GET, or POST with a body, through the web proxy of the agent's environment. Raises PgctlError."""
        method, headers = ("GET", {}) if body is None else ("POST", {"content-type": "application/json"})
        try:
            proxy = net.web_proxy(url, self._services.server.instance.environment)
            with closing(net.Http(proxy=proxy)) as http:
                status = http.request(method, url, timeout=_DELIVER_WITHIN, body=body, headers=headers).status
        except (NotSent, NoReply) as error:
            raise PgctlError(f"{what}: {error}") from None
        if not 200 <= status < 300:
            raise PgctlError(f"{what} answered {status}")
