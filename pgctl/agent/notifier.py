"""Polls the cluster and delivers its alerts. `verdict.alerts` decides what is sent, and by whom."""

import logging
from contextlib import closing, suppress

from pgctl.agent.api import overview
from pgctl.agent.api import status as api_status
from pgctl.agent.api.members import NO_ANSWERS, MemberPoller
from pgctl.agent.shared.services import SharedServices
from pgctl.agent.shared.tasks import Task
from pgctl.ha.types.view import View
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.settings.setting_types import Notify
from pgctl.postgresql import run
from pgctl.primitives import net, quoting
from pgctl.primitives.errors import NoReply, NotSent, PgctlError, ServerError
from pgctl.primitives.units import Seconds
from pgctl.rest import schema
from pgctl.rest.operations import Notified
from pgctl.verdict import alerts, heartbeat, receivers
from pgctl.verdict.alerts import Alert, Alerting
from pgctl.verdict.reading import Reading

log = logging.getLogger(__name__)

POLL_EVERY = 5.0
_ANSWER_WITHIN = Seconds(1.0)
_DELIVER_WITHIN = Seconds(10.0)


class Notifier:
    """Does nothing while the setting `notify` is absent."""

    def __init__(self, services: SharedServices) -> None:
        self.task = Task("alerts", self.poll, POLL_EVERY, condition=self._is_needed, delay=POLL_EVERY)
        self._services = services
        self._members = MemberPoller(services.client, services.clock, schema.DETAILED_FOR_POLLS)
        self._state = Alerting(restarted=True)
        self._beat_at = 0.0
        self._beat_failure = ""

    def _is_needed(self, view: View) -> bool:
        """Returns whether the setting `notify` is set, or no poll has found yet that this agent started without it."""
        return view.settings.notify is not None or self._state.restarted

    def poll(self) -> None:
        """Judges the cluster, and sends the alert and the heartbeat that are due, if they fall to this member."""
        target = self._services.published_state.last_view.settings.notify or Notify()
        self._alert(target)
        if not target.heartbeat:
            self._beat_failure = ""
        elif self._services.clock.now() >= self._beat_at:
            self._beat(target.heartbeat)
        self._publish(target)

    def _publish(self, target: Notify) -> None:
        of_alerts = alerts.to_mapping(self._state) if target.url or target.command else {}
        of_heartbeat = {"heartbeat_failure": self._beat_failure} if self._beat_failure else {}
        self._services.published_state.alerts = of_alerts | of_heartbeat or None

    def _beat(self, url: str) -> None:
        began = self._services.clock.now()
        if self._leader_beats() or not heartbeat.should_send(self._services.name, self._read(self._members)):
            self._beat_failure = ""
            return
        try:
            self._request("the heartbeat URL", url)
            self._beat_at = began + heartbeat.INTERVAL_S - POLL_EVERY  # the poll after that is still within the minute
            self._beat_failure = ""
        except PgctlError as error:
            self._beat_at = began + heartbeat.RETRY_INTERVAL_S
            self._beat_failure = str(error)
            log.warning("a heartbeat was not delivered, and will be tried again  why=%s", error)

    def _alert(self, target: Notify) -> None:
        services = self._services
        if not (target.url or target.command):
            unread = services.published_state.last_cluster is None
            self._state = Alerting(restarted=unread)
            return
        if self._sender_is_calm():
            return
        state, alert = alerts.step(self._state, services.name, self._read(self._members), services.clock.now())
        if alert is not None:
            state, alert = alerts.step(self._state, services.name, self._read_for_alert(self._members), services.clock.now())
        self._state = state
        if alert is not None:
            try:
                self._deliver(target, alert)
                self._state = alerts.after_delivery(self._state, alert, services.clock.now())
                log.info("sent an alert  event=%s", alert.kind)
            except PgctlError as error:
                self._state = alerts.after_failed_delivery(self._state, str(error), services.clock.now())
                log.warning("an alert was not delivered, and will be tried again  event=%s why=%s", alert.kind, error)

    def test(self) -> Notified:
        """Sends a test alert the way a real one goes, and returns what the receivers answered. Raises PgctlError."""
        services = self._services
        target = services.published_state.last_view.settings.notify
        if target is None:
            raise PgctlError("the setting `notify` is not set")
        answers = []
        if target.url or target.command:
            reading = self._read_for_alert(MemberPoller(services.client, services.clock))
            answers.append(self._deliver(target, alerts.sample_alert(services.name, reading)))
        if target.heartbeat:
            answers.append(self._request("the heartbeat URL", target.heartbeat))
        self._state = self._state._replace(failure="", retry_at=0.0)
        self._beat_failure = ""
        self._publish(target)
        return Notified(answers=tuple(answers))

    def _sender_is_calm(self) -> bool:
        answer = self._ask(alerts.trusted_sender(self._state))
        return answer is not None and alerts.confirms_calm(self._state, answer)

    def _leader_beats(self) -> bool:
        """Returns whether another member is the leader and runs pgctl's agent, so that the heartbeat falls to that one."""
        view = self._services.published_state.last_view
        answer = self._ask(view.cluster.leader_name) if view.cluster is not None and view.another_leads else None
        return answer is not None and answer.report.is_from_pgctl

    def _ask(self, name: str | None) -> PeerStatus | None:
        """Polls one member. Returns None unless the last cycle has found it in the DCS, and its host answering."""
        view = self._services.published_state.last_view
        member = view.cluster.member(name) if view.cluster is not None and name else None
        if member is None or not member.api_url or name in view.silent:
            return None
        return self._services.client.status([member], budget=_ANSWER_WITHIN, path=schema.DETAILED_FOR_POLLS)[0]

    def _read_for_alert(self, members: MemberPoller) -> Reading:
        """Also renews etcd's members and this server's positions, which would cost too much in every poll."""
        published = self._services.published_state
        published.renew_dcs_poll()
        began = self._services.clock.now()
        server = published.last_view.server
        if api_status.answers_queries(server) and not server.problem:
            with suppress(ServerError):  # the cycles query the server too, and report the error
                published.set_positions(self._services.server.positions(_ANSWER_WITHIN), self._services.clock.now())
        return self._read(members, has_current_lsn=published.positions_at >= began)

    def _read(self, members: MemberPoller, *, has_current_lsn: bool = False) -> Reading:
        published = self._services.published_state
        clock = self._services.clock
        cluster = published.last_cluster
        poll = members.poll(cluster, self._services.name) if cluster is not None else NO_ANSWERS
        return overview.reading(published.read(), poll, clock.now(), clock.wall(), has_current_lsn=has_current_lsn)

    def _deliver(self, target: Notify, alert: Alert) -> str:
        """Returns a sentence with the receiver's answer. Raises PgctlError.

        Neither text holds the path of a URL, because that may be secret.
        """
        if target.url:
            url, body = receivers.request(target, alert)
            return self._request("the webhook", url, net.json_body(body))
        instance = self._services.server.instance
        words = [*run.split(target.command), alert.kind, alert.cluster, alert.text]
        done = instance.run_script(words, instance.after(_DELIVER_WITHIN))
        outcome = f"{words[0]} exited with status {done.status}"
        if not done.ok:
            raise PgctlError(outcome, detail=quoting.of_program(map(quoting.without_urls, done.lines)))
        return outcome

    def _request(self, what: str, url: str, body: bytes | None = None) -> str:
        """Sends a GET, or a POST with a body, through the web proxy of the agent's environment.

        Returns a sentence with the answer. Raises PgctlError unless that confirms the delivery.
        """
        method, headers = ("GET", {}) if body is None else ("POST", {"content-type": "application/json"})
        try:
            proxy = net.web_proxy(url, self._services.server.instance.environment)
            with closing(net.Http(proxy=proxy)) as http:
                response = http.request(method, url, timeout=_DELIVER_WITHIN, body=body, headers=headers)
        except (NotSent, NoReply) as error:
            raise PgctlError(f"{what}: {error}") from None
        answer = f"{what} answered {receivers.show_answer(url, response.status, response.text)}"
        if not receivers.is_delivered(response.status, response.text):
            raise PgctlError(answer)
        return answer
