"""Answers a request: checks access, then replies from the published state, queues a command, or makes a promise.

A promise to a leader that cannot reach the DCS is made here and not by the loop, which may be waiting for the DCS.

Health checks and `/patroni` are answered in the server's thread. All that may block or take long goes to a lane (`waits`),
one for each thing that can be slow, so that neither it nor a flood of requests for it delays the others.

Knows no socket and no HTTP.
"""

import logging
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import lru_cache, partial
from typing import NamedTuple, TypeVar

import pgctl
from pgctl.agent.api import metrics, routes, waits
from pgctl.agent.api import status as api_status
from pgctl.agent.api.access import Access, Requester, member_addresses
from pgctl.agent.api.dcs_reader import DcsReader
from pgctl.agent.api.held_checks import HeldChecks
from pgctl.agent.api.members import NO_ANSWERS, MemberPoller
from pgctl.agent.api.routes import HttpRequest
from pgctl.agent.api.validation.request import AcceptedCommand
from pgctl.agent.api.waits import Lanes, Steps, Turns
from pgctl.agent.shared.balancers import Balancers
from pgctl.agent.shared.command_queue import JSON, Command, Refused, Reply
from pgctl.agent.shared.handlers import Handlers
from pgctl.agent.shared.published_state import AgentSnapshot
from pgctl.agent.shared.services import SharedServices
from pgctl.config.sections import RestSection
from pgctl.dcs import relay
from pgctl.dcs.relay import RelayedReading
from pgctl.dcs.store import Snapshot
from pgctl.ha.failover import failover_requests
from pgctl.ha.reporting import member_key
from pgctl.ha.types.jobs import Promote, StartPrimary
from pgctl.ha.types.view import View
from pgctl.model.failover import hazards
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.server.server_state import Phase
from pgctl.model.stored import access_grants
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.failsafe import Ping
from pgctl.model.values import json_values
from pgctl.primitives.errors import PgctlError, ServerError
from pgctl.primitives.units import Instant, Seconds
from pgctl.rest import operations, schema
from pgctl.rest.client import ApiCall
from pgctl.rest.operation import Level

log = logging.getLogger(__name__)

T = TypeVar("T")

_FORWARD_TIMEOUT = Seconds(600.0)
"""Time for another member to carry out a command: a restart waits for the checkpoint."""
_HANDED_ON_AT_ONCE = 3
_LONGEST = Seconds(60.0)
"""Time for a request to get through a lane."""
_PATIENCE = Seconds(1.0)
_ETCD_POLL_WITHIN = 2.5
"""Seconds for a poll of etcd's members, of which one may be lost."""
_CATALOGS_WITHIN = 0.25
_TRIALS_WITHIN = Seconds(4.5)
_ALL_TRIALS_WITHIN = 12.0
_POSITIONS_WITHIN = Seconds(0.5)
"""Less than another member waits for the answer: a slow server must not make its agent seem gone."""
BECOMING_PRIMARY = 0.5
"""Seconds for which a check for the primary waits while this server becomes it: less than a load balancer's timeout."""
_POSITIONS_AGE_FOR_METRICS = 0.1
"""Seconds for which WAL positions are reused, so that no client can flood the server with sessions. They must be recent:
rates are computed from metrics, and a leader hands over only to a member with all of its WAL.
"""
_POSITIONS_AGE_FOR_HANDOVER = 0.02


@dataclass(frozen=True, slots=True)
class ApiOptions:
    """Everything that depends on the section `restapi`. A reload replaces it as a whole."""

    section: RestSection
    access: Access
    headers: Mapping[str, str]
    """The headers of every reply."""

    @classmethod
    def of(cls, section: RestSection) -> "ApiOptions":
        """Resolves the allowlist's names, so it may take a while."""
        product_only = section.server_tokens.lower() == "productonly"
        server = "pgctl" if product_only else f"pgctl/{pgctl.__version__}"
        more = {**section.http_extra_headers, **(section.https_extra_headers if section.certfile else {})}
        return cls(section, Access(section), {"Server": server} | {name: _line(text) for name, text in more.items()})


class _Scrape(NamedTuple):
    at: Instant
    snapshot: AgentSnapshot
    reply: Reply


def _line(text: str) -> str:
    """The text without line breaks, which would end the header."""
    return text.replace("\r", " ").replace("\n", " ").encode("latin-1", "replace").decode("latin-1")


def _may_resolve_names(request: HttpRequest, requester: Requester) -> bool:
    """Whether the access check may ask a name server, for members' addresses or for the full name of this host."""
    if request.is_health_check:
        return False
    asks_for_rights = request.endpoint in (schema.LOGIN, schema.PERMISSION)
    return bool(requester.browser_reads) or asks_for_rights or (request.is_command and not request.is_ping)


class RequestHandler:
    """Only `options` is replaced while the agent runs."""

    def __init__(self, options: ApiOptions, services: SharedServices, known: Handlers = ()) -> None:
        self.parse = lru_cache(maxsize=32)(partial(routes.parse_request, known=known))
        """Parses a method and a target. The result is cached, because health checks repeat the same few requests."""
        self.options = options
        self.clock = services.clock
        self.balancers = Balancers()
        self._services = services
        self._published_state = services.published_state
        self._members = MemberPoller(services.client, services.clock)
        self._held_checks = HeldChecks(services.published_state, services.clock)
        self._dcs = DcsReader(services)
        self._asked_at = Instant(0)
        """When the server was last asked for its positions."""
        self._scraped: _Scrape | None = None
        self._forwarding = Turns(_HANDED_ON_AT_ONCE)
        self.lanes = Lanes({"handed on": _HANDED_ON_AT_ONCE})

    def _run_in_lane(self, lane: str, work: Callable[[], T], within: float = _LONGEST) -> Steps[T]:
        """Raises Refused if the work is not done in time."""
        return self.lanes.run(lane, work, Instant(self.clock.now() + within))

    def identify(self, requester: Requester) -> Steps[Requester]:
        """Returns the requester with the grant of its access file, if it has one. Raises Refused unless that is valid."""
        if requester.token is None or self.options.access.refusal_of_all(requester):
            return requester
        reading = yield from self._run_in_lane("dcs", partial(self._dcs.read_after, self.clock.now()))
        grant = access_grants.find(reading.grants, requester.token)
        if (why := access_grants.refusal(grant, self.clock.wall())) is not None:
            raise Refused(401, f"{ApiAnswer.FILE_REFUSED}: {why}")
        return replace(requester, grant=grant, dcs_snapshot=reading.snapshot)

    def refusal(self, request: HttpRequest, requester: Requester) -> Steps[Reply | None]:
        """Why `requester` may not make this request; None if it may. A health check needs no account."""
        if _may_resolve_names(request, requester):
            return (yield from self._run_in_lane("checks", partial(self._refusal, request, requester)))
        return self._refusal(request, requester)

    def _refusal(self, request: HttpRequest, requester: Requester) -> Reply | None:
        access = self.options.access
        if refusal := access.refusal_of_all(requester):
            return refusal
        if request.endpoint == schema.LOGIN:
            return self._refusal_to_operate(requester)
        if request.endpoint == schema.PERMISSION:
            return self._refusal_of_command(request.asked_about, requester)
        if not request.is_command:
            return None if request.is_health_check else access.refusal_to_read(requester)
        refusal = self._refusal_of_command(request, requester)
        if refusal is not None:
            log.warning("refused %s %s to %s: %s", request.method, request.endpoint, requester.address, refusal.body)
        return refusal

    def _refusal_of_command(self, request: HttpRequest, requester: Requester) -> Reply | None:
        if not request.is_command:
            return Reply(404, "there is no such request")
        refusal = self.options.access.refusal(
            requester, self._member_addresses, failsafe=request.is_ping, level=request.level, endpoint=request.endpoint
        )
        needs_login = any(each.operation.needs_login for each in request.handlers)
        if refusal is None and needs_login and not self._is_trusted(requester):
            return Reply(403, "from another host, this request needs restapi.authentication")
        return refusal

    def _is_trusted(self, requester: Requester) -> bool:
        """Returns whether a client that has passed the access check has logged in, or is on this host."""
        return requester.grant is None and (self.options.access.knows_requesters or requester.is_local)

    def answer(self, request: HttpRequest, requester: Requester, balancer_state: str = "") -> Steps[Reply]:
        """The reply to a request that was not refused. For a command it waits until the loop replies or time is up.

        `balancer_state` is what HAProxy believes of this member, if its health check says so.
        """
        if requester.grant is not None:
            request = replace(request, has_access_file=True)
        is_held = bool(balancer_state) and request.is_health_check and "wait" in request.query
        if balancer_state and request.role_check:
            self._services.role_checks.note_state(requester.address, request.role_check, self.clock.now(), balancer_state)
        if is_held:
            yield from self._held_checks.hold(request, balancer_state)
        if (name := request.for_member) and name != self._me:
            yield from self._forwarding.take(Instant(self.clock.now() + _PATIENCE), "too many requests are being handed on")
            try:
                return (
                    yield from self._run_in_lane(
                        "handed on", partial(self._forward, request, requester, name), _FORWARD_TIMEOUT + 1
                    )
                )
            finally:
                self._forwarding.release()
        if request.trials_within:
            repeat_trials = partial(self._published_state.repeat_trials, request.is_routine)
            with suppress(Refused):  # the answer then has the last outcomes
                yield from self._run_in_lane("trials", repeat_trials, request.trials_within)
        if request.endpoint == schema.METRICS and request.method in schema.READS:
            return (yield from self._scrape(request))
        if request.endpoint == schema.DCS and request.method in schema.READS:
            if requester.dcs_snapshot is not None and "etcd" in request.query:
                with suppress(Refused):  # the answer then has the last poll, with its age
                    yield from self._run_in_lane("etcd", self._published_state.renew_dcs_poll, _ETCD_POLL_WITHIN)
            return (yield from self._run_in_lane("documents", partial(self._relay, requester.dcs_snapshot)))
        if (max_age := self._max_positions_age(request)) is not None:
            request = yield from self._with_positions(request, max_age)
        if request.wants_catalogs:
            with suppress(Refused):  # the answer then has the last findings
                yield from self._run_in_lane("catalogs", self._published_state.renew_observations, _CATALOGS_WITHIN)
        if request.asks_for_primary and not is_held:
            yield from self._await_primary()
        if request.endpoint == schema.OVERVIEW:
            with suppress(Refused):  # the page then shows the age of the last poll, and has this one with its next request
                yield from self._run_in_lane("etcd", self._published_state.renew_dcs_poll, _CATALOGS_WITHIN)
        if request.asks_members:
            request = yield from self._run_in_lane("members", partial(self._with_members, request, requester))
        if request.is_health_check or request.endpoint == schema.STATUS:
            found = self._route(request)
        else:
            lane = "promises" if request.is_ping else "checks" if request.is_command else "documents"
            found = yield from self._run_in_lane(lane, partial(self._route, request))
        if isinstance(found, AcceptedCommand):
            if found.operation is operations.SWITCHOVER:
                yield from self._run_in_lane("members", partial(self._try_candidates, found.body))
            return (yield from self._enqueue(request, requester, found))
        if request.asks_for_primary and not is_held:  # a held check learns of a change at once, so nobody waits for it
            self.balancers.note(requester.address, self.clock.now(), leads=found.status == 200)
        if request.role_check and not balancer_state:
            self._services.role_checks.note(
                requester.address, request.role_check, self.clock.now(), passed=found.status == 200
            )
        hides_body = request.is_health_check and self.options.access.refusal_to_read(requester, resolve=False)
        return Reply(found.status) if hides_body else found

    def _relay(self, snapshot: Snapshot | None) -> Reply:
        """Answers `/dcs` with the reading against which the client's access file was checked."""
        if snapshot is None:
            return Reply(403, "only an access file may read the DCS through an agent")
        state = self._published_state.read()
        alarms = state.cluster.alarms if state.cluster else ()
        reading = RelayedReading(
            state.scope, snapshot, alarms, state.etcd_members, self.clock.now() - state.dcs_polled_at, dcs=state.dcs
        )
        return Reply(200, relay.write(reading), JSON)

    def _scrape(self, request: HttpRequest) -> Steps[Reply]:
        """Answers `/metrics`. Scrapes that share WAL positions also share their text, whose verdict is costly."""
        last = self._scraped
        arrived = self.clock.now()
        recent = last is not None and arrived - min(last.at, self._asked_at) < _POSITIONS_AGE_FOR_METRICS
        if last is not None and recent and last.snapshot == self._published_state.read():
            return last.reply
        yield from self._with_positions(request, _POSITIONS_AGE_FOR_METRICS)
        return (yield from self._run_in_lane("documents", partial(self._metrics_after, self.clock.now())))

    def _metrics_after(self, moment: Instant) -> Reply:
        """Returns metrics that were read after that moment. One text serves all scrapes that have waited for it."""
        if self._scraped is None or self._scraped.at <= moment:
            now = self.clock.now()
            snapshot = self._published_state.read()
            self._scraped = _Scrape(now, snapshot, Reply(200, metrics.render(snapshot, now), metrics.TYPE))
        return self._scraped.reply

    def _await_primary(self) -> Steps[None]:
        """Waits a moment for the end of a start or promotion. The server accepts writes before a cycle has seen that."""
        state = self._published_state
        until = Instant(self.clock.now() + BECOMING_PRIMARY)
        edition = state.edition
        with suppress(TimeoutError):
            while _is_becoming_primary(state.last_view):
                edition = yield from waits.delivery(partial(state.after_edition, edition), until)

    def _route(self, request: HttpRequest) -> Reply | AcceptedCommand:
        found = routes.answer(request, self._published_state.read(), self.clock.now(), self.clock.wall())
        return self._promise_reply(found) if isinstance(found, Ping) else found

    @property
    def _me(self) -> str:
        return str(self._published_state.last_view.me)

    def _with_members(self, request: HttpRequest, requester: Requester) -> HttpRequest:
        cluster = self._published_state.last_cluster
        poll = NO_ANSWERS if cluster is None else self._members.poll(cluster, self._me)
        return replace(request, poll=poll, permission=self._permission(requester))

    def _try_candidates(self, switchover: FailoverRequest) -> None:
        """Has the candidates of an immediate switchover repeat their trials, so that their hazards are current.

        Raises Refused if a candidate has not tried all its databases.
        """
        cluster = self._published_state.last_cluster
        if cluster is None or switchover.allow_hazard or switchover.scheduled_at:
            return
        standbys = (member for member in cluster.members if member.name != cluster.leader_name and member.api_url)
        candidates = [each for each in standbys if switchover.candidate in (None, each.name)]
        for answer in self._services.client.after_trials(candidates, budget=_TRIALS_WITHIN, longest=_ALL_TRIALS_WITHIN):
            if answer.reachable and not answer.tags.nofailover and (why := hazards.why_unknown(answer)):
                raise Refused(412, f"switchover is not possible: {answer.name} {why}; try again")

    def _permission(self, requester: Requester) -> str:
        """`operate`, `read`, or `log in` where an account is all that is missing."""
        refusal = self._refusal_to_operate(requester)
        return "operate" if refusal is None else "log in" if refusal.status == 401 else "read"

    def _refusal_to_operate(self, requester: Requester) -> Reply | None:
        """Asks a client whose account may not operate for another account."""
        refusal = partial(
            self.options.access.refusal, members=self._member_addresses, level=Level.OPERATE, endpoint=schema.SWITCHOVER
        )
        return refusal(requester) and refusal(replace(requester, authorization=""))

    def _forward(self, request: HttpRequest, requester: Requester, name: str) -> Reply:
        """Forwards a command to another member, which checks it again."""
        cluster = self._published_state.last_cluster
        member = cluster.member(name) if cluster is not None else None
        if member is None or not member.api_url:
            return Reply(404, f"{name} is no member whose API is known")
        body = json_values.mapping(json_values.load((request.body or b"").decode(errors="replace") or "{}"))
        if body is None:
            return Reply(400, "the body is not a JSON object")
        call = replace(ApiCall.for_path(member, request.method, request.endpoint, body), requester=requester.description)
        try:
            answer = self._services.client.call(call, budget=_FORWARD_TIMEOUT)
        except PgctlError as error:
            return Reply(503, f"{error}{f': {error.detail}' if error.detail else ''}")
        return Reply(answer.status, answer.text)

    def _member_addresses(self) -> frozenset[str]:
        return member_addresses(api_status.known_cluster(self._published_state.read(), self.clock.now()))

    def _max_positions_age(self, request: HttpRequest) -> float | None:
        """How old positions in the answer may be, in seconds; None: as the last cycle saw them."""
        if request.detailed or request.asks_members:
            return _POSITIONS_AGE_FOR_METRICS
        is_handover_near = request.endpoint == schema.STATUS and failover_requests.is_handover_near(
            self._published_state.last_view
        )
        return _POSITIONS_AGE_FOR_HANDOVER if is_handover_near else None

    def _with_positions(self, request: HttpRequest, max_age: float) -> Steps[HttpRequest]:
        """Has the positions renewed, and notes whether that succeeded in time. If not, the answer has the last ones."""
        oldest = self.clock.now() - max_age
        with suppress(Refused):
            yield from self._run_in_lane("positions", partial(self._renew_positions, max_age), _POSITIONS_WITHIN)
        return replace(request, has_current_lsn=self._published_state.positions_at >= oldest)

    def _renew_positions(self, max_age: float) -> None:
        """Reads the server's positions again, if it answered in the last cycle. One query serves all waiting clients."""
        with suppress(ServerError):  # the cycles query the server too, and report the error
            server = self._published_state.read().view.server
            if api_status.answers_queries(server) and not server.problem and self.clock.now() - self._asked_at >= max_age:
                positions = self._services.server.positions(_PATIENCE)
                self._asked_at = self.clock.now()
                self._published_state.set_positions(positions, self._asked_at)

    def _promise_reply(self, ping: Ping) -> Reply:
        """Makes the promise. It runs from now, which is later than the moment when the leader sent its request."""
        now = self.clock.now()
        snapshot = self._published_state.read()
        until = Instant(now + max(snapshot.view.settings.ttl, ping.ttl))
        if (refusal := self._services.promise.accept(ping, until, self.clock.now)) is not None:
            log.warning("refused %s the promise not to acquire the leader lock: %s", ping.name, refusal)
            return Reply(500, refusal)
        return Reply(200, schema.ACCEPTED, headers=api_status.promise_headers(snapshot, now))

    def _enqueue(self, request: HttpRequest, requester: Requester, accepted: AcceptedCommand) -> Steps[Reply]:
        """Queues a command, and waits for the loop's reply until the time limit."""
        deadline = Instant(self.clock.now() + accepted.limit.seconds)
        is_known = self._is_trusted(requester)

        def queue(reply: Callable[[Reply], None]) -> None:
            command = Command(
                accepted.operation, accepted.body, reply, deadline, requester.description, is_known, request.query
            )
            if not self._services.command_queue.put(command):
                reply(Reply(503, "too many requests wait: the member is busy or stuck"))

        try:
            return (yield from waits.delivery(queue, deadline))
        except TimeoutError:
            return accepted.limit.reply


def _is_becoming_primary(view: View) -> bool:
    return isinstance(member_key.running_job(view), StartPrimary | Promote) and view.server.phase is not Phase.PRIMARY
