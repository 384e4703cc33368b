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
from pgctl.verdict import alerts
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

    def poll(self) -> None:
        """Judges the cluster, and sends the alert that is due, if that falls to this member."""
        services = self._services
        target = services.published_state.last_view.settings.notify
        if target is None:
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
        self._deliver(target, alerts.trial(services.name, self._read(Members(services.client, services.clock))))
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
            _post(target.url, alert)
            return
        instance = self._services.server.instance
        words = [*run.split(target.command), alert.kind, alert.cluster, alert.text]
        if not (done := instance.run_script(words, instance.after(_DELIVER_WITHIN))).ok:
            raise PgctlError(f"{words[0]} exited with status {done.status}")


def _post(url: str, alert: Alert) -> None:
    headers, body = {"content-type": "application/json"}, net.json_body(alerts.body(alert))
    try:
        with closing(net.Http()) as http:
            status = http.request("POST", url, timeout=_DELIVER_WITHIN, body=body, headers=headers).status
    except (NotSent, NoReply) as error:
        raise PgctlError(f"the webhook: {error}") from None
    if not 200 <= status < 300:
        raise PgctlError(f"the webhook answered {status}")
