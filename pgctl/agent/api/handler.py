"""Answers a request: checks access, then replies from the published state, queues a command, or makes a promise.

In failsafe mode, a leader that cannot reach the DCS sends a *ping*, which asks for the *promise* not to take over. That
promise is made here and not by the loop, which may be waiting for the DCS.

Health checks and `/patroni` are answered in the server's thread. Work that may block or take long goes to a *lane*, a queue
that a helper thread serves (`waits`). Each kind of slow work has its own lane, so that it cannot delay the other kinds, even
under a flood of requests. The methods that return `Steps` are generators, which yield while they wait.

A connection calls three methods for each request: `identify` verifies the token of an *access file*, which a client may have
in place of an account; `refusal` checks access; and `answer` makes the reply.

*Trials* test in each database what a change of primary needs. A *hazard* is a problem that such a change would cause.

This module knows no socket, and does not parse HTTP.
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
_MAX_FORWARDED_AT_ONCE = 3
_LANE_TIMEOUT = Seconds(60.0)
"""Time for a request to get through a lane."""
_FORWARD_TURN_WITHIN = Seconds(1.0)
"""A command waits this long if too many others are being forwarded."""
_POSITIONS_QUERY_TIMEOUT = Seconds(1.0)
_ETCD_POLL_WITHIN = 2.5
"""Seconds for a poll of etcd's members, of which one may be lost."""
_REFRESH_WITHIN = 0.25
"""Seconds that an answer waits for a new reading of the catalogs or of the DCS's servers. Then it uses the last one."""
_TRIALS_WITHIN = Seconds(4.5)
"""A switchover waits this long for each answer about its candidates' trials, and `_ALL_TRIALS_WITHIN` in all."""
_ALL_TRIALS_WITHIN = 12.0
_POSITIONS_WITHIN = Seconds(0.5)
"""An answer waits this long for new WAL positions. The asking member waits longer, so a slow server does not make
its agent seem gone.
"""
BECOMING_PRIMARY = 0.5
"""A health check for the primary waits this many seconds for a promotion, which is less than a load balancer's timeout."""
_POSITIONS_AGE_FOR_METRICS = 0.1
"""Seconds for which WAL positions are reused, so that no client can flood the server with sessions. They must be recent,
because rates are computed from metrics.
"""
_POSITIONS_AGE_FOR_HANDOVER = 0.02
"""Right before a switchover they must be newer still, because the leader hands over only to a member with all of its WAL."""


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
        hides_version = section.server_tokens.lower() == "productonly"
        server = "pgctl" if hides_version else f"pgctl/{pgctl.__version__}"
        extra_headers = {**section.http_extra_headers, **(section.https_extra_headers if section.certfile else {})}
        return cls(
            section,
            Access(section),
            {"Server": server} | {name: _header_value(text) for name, text in extra_headers.items()},
        )


class _Scrape(NamedTuple):
    """This is the last reply to `/metrics`, with the state from which it was made."""

    at: Instant
    snapshot: AgentSnapshot
    reply: Reply


def _header_value(text: str) -> str:
    """The text without line breaks, which would end the header."""
    return text.replace("\r", " ").replace("\n", " ").encode("latin-1", "replace").decode("latin-1")


def _may_resolve_names(request: HttpRequest, requester: Requester) -> bool:
    """Whether the access check may ask a name server, for members' addresses or for the full name of this host."""
    if request.is_health_check:
        return False
    asks_for_rights = request.endpoint in (schema.LOGIN, schema.PERMISSION)
    return bool(requester.host_asked_by_browser) or asks_for_rights or (request.is_command and not request.is_ping)


class RequestHandler:
    """Answers the requests of all connections. Only `options` is replaced while the agent runs."""

    def __init__(self, options: ApiOptions, services: SharedServices, handlers: Handlers = ()) -> None:
        self.parse = lru_cache(maxsize=32)(partial(routes.parse_request, all_handlers=handlers))
        """Parses a method and a target. The result is cached, because health checks repeat the same few requests."""
        self.options = options
        self.clock = services.clock
        self.balancers = Balancers()
        self._services = services
        self._published_state = services.published_state
        self._members = MemberPoller(services.client, services.clock)
        self._held_checks = HeldChecks(services.published_state, services.clock)
        self._dcs = DcsReader(services)
        self._positions_read_at = Instant(0)
        """When the server was last asked for its positions."""
        self._last_scrape: _Scrape | None = None
        self._forwarding = Turns(_MAX_FORWARDED_AT_ONCE)
        # Forwarded commands use the lane "handed on", the only one that runs several pieces of work at once.
        self.lanes = Lanes({"handed on": _MAX_FORWARDED_AT_ONCE})

    def _run_in_lane(self, lane: str, work: Callable[[], T], within: float = _LANE_TIMEOUT) -> Steps[T]:
        """Runs `work` in a helper thread, and returns its result. Raises Refused if it is not done in time."""
        return self.lanes.run(lane, work, Instant(self.clock.now() + within))

    def identify(self, requester: Requester) -> Steps[Requester]:
        """Returns the requester with the grant of its access file, if it has one. Raises Refused unless that is valid."""
        if requester.token is None or self.options.access.refusal_of_any_request(requester):
            return requester
        reading = yield from self._run_in_lane("dcs", partial(self._dcs.read_after, self.clock.now()))
        grant = access_grants.find(reading.grants, requester.token)
        if (why := access_grants.refusal(grant, self.clock.wall())) is not None:
            raise Refused(401, f"{ApiAnswer.FILE_REFUSED}: {why}")
        return replace(requester, grant=grant, dcs_snapshot=reading.snapshot)

    def refusal(self, request: HttpRequest, requester: Requester) -> Steps[Reply | None]:
        """Why `requester` may not make this request; None if it may. A health check needs no account."""
        if _may_resolve_names(request, requester):
            return (yield from self._run_in_lane("checks", partial(self._check_access, request, requester)))
        return self._check_access(request, requester)

    def _check_access(self, request: HttpRequest, requester: Requester) -> Reply | None:
        """Returns the reply that refuses the request, or None if the requester may make it. It may ask a name server."""
        access = self.options.access
        if refusal := access.refusal_of_any_request(requester):
            return refusal
        # `/login` and `/permission` change nothing. They get the refusal that the command in question would get.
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
        """Returns the reply that refuses the command, or None if the requester may send it."""
        if not request.is_command:  # `/permission` may ask about any path
            return Reply(404, "there is no such request")
        refusal = self.options.access.refusal(
            requester, self._member_addresses, failsafe=request.is_ping, level=request.level, endpoint=request.endpoint
        )
        needs_login = any(handler.operation.needs_login for handler in request.handlers)
        if refusal is None and needs_login and not self._is_trusted(requester):
            return Reply(403, "from another host, this request needs restapi.authentication")
        return refusal

    def _is_trusted(self, requester: Requester) -> bool:
        """Returns whether a client that has passed the access check has logged in, or is on this host.

        Where a login is configured (`knows_requesters`), passing the check proves it. An access file is never trusted.
        """
        return requester.grant is None and (self.options.access.knows_requesters or requester.is_local)

    def answer(self, request: HttpRequest, requester: Requester, balancer_state: str = "") -> Steps[Reply]:
        """Returns the reply to a request that was not refused. For a command it waits until the loop replies or time is up.

        `balancer_state` is what HAProxy believes of this member, such as `UP` or `DOWN`, if its check says so.
        """
        if requester.grant is not None:
            request = replace(request, has_access_file=True)
        # The answer to a *held* health check is delayed until it differs from what HAProxy believes.
        is_held = bool(balancer_state) and request.is_health_check and "wait" in request.query
        if balancer_state and request.role_check:
            self._services.role_checks.note_state(requester.address, request.role_check, self.clock.now(), balancer_state)
        if is_held:
            yield from self._held_checks.hold(request, balancer_state)
        if request.for_member and request.for_member != self._member_name:
            return (yield from self._forward_in_turn(request, requester))
        if request.trials_within:
            yield from self._repeat_trials(request)
        if request.endpoint == schema.METRICS and request.method in schema.READS:
            return (yield from self._scrape(request))
        if request.endpoint == schema.DCS and request.method in schema.READS:
            return (yield from self._answer_dcs(request, requester))
        return (yield from self._answer_by_route(request, requester, balancer_state, is_held=is_held))

    def _answer_by_route(
        self, request: HttpRequest, requester: Requester, balancer_state: str, *, is_held: bool
    ) -> Steps[Reply]:
        """Returns the reply that `routes` makes from the refreshed state, or the loop's reply if it accepts a command."""
        request = yield from self._refresh_state(request, requester, is_held=is_held)
        outcome = yield from self._route_in_lane(request)
        if isinstance(outcome, AcceptedCommand):
            if outcome.operation is operations.SWITCHOVER:
                yield from self._run_in_lane("members", partial(self._require_candidate_trials, outcome.body))
            return (yield from self._enqueue(request, requester, outcome))
        self._record_health_check(request, requester, balancer_state, is_held=is_held, passed=outcome.status == 200)
        # Anybody may make a health check, but its body is the member's status, which only a permitted reader may see.
        hides_body = request.is_health_check and self.options.access.refusal_to_read(requester, resolve=False)
        return Reply(outcome.status) if hides_body else outcome

    def _record_health_check(
        self, request: HttpRequest, requester: Requester, balancer_state: str, *, is_held: bool, passed: bool
    ) -> None:
        """Records what a load balancer was told. A drain and the poolers wait until the balancers have noticed a change."""
        if request.asks_for_primary and not is_held:  # a held check learns of a change at once, so nobody waits for it
            self.balancers.note(requester.address, self.clock.now(), leads=passed)
        if request.role_check and not balancer_state:
            self._services.role_checks.note(requester.address, request.role_check, self.clock.now(), passed=passed)

    def _repeat_trials(self, request: HttpRequest) -> Steps[None]:
        """Has this member repeat its trials, and waits for their end as long as the request allows."""
        repeat_trials = partial(self._published_state.repeat_trials, request.is_routine)
        with suppress(Refused):  # the answer then has the last outcomes
            yield from self._run_in_lane("trials", repeat_trials, request.trials_within)

    def _refresh_state(self, request: HttpRequest, requester: Requester, *, is_held: bool) -> Steps[HttpRequest]:
        """Renews the parts of the published state that the answer needs, and returns the request with the results."""
        if (max_age := self._max_positions_age(request)) is not None:
            request = yield from self._with_positions(request, max_age)
        if request.wants_catalogs:
            with suppress(Refused):  # the answer then has the last findings
                yield from self._run_in_lane("catalogs", self._published_state.renew_observations, _REFRESH_WITHIN)
        if request.asks_for_primary and not is_held:
            yield from self._wait_for_start_or_promotion()
        if request.endpoint == schema.OVERVIEW:
            with suppress(Refused):  # the page then shows the age of the last poll, and has this one with its next request
                yield from self._run_in_lane("etcd", self._published_state.renew_dcs_poll, _REFRESH_WITHIN)
        if request.asks_members:
            request = yield from self._run_in_lane("members", partial(self._with_members, request, requester))
        return request

    def _route_in_lane(self, request: HttpRequest) -> Steps[Reply | AcceptedCommand]:
        """Routes the request in the lane for its kind. Health checks and `/patroni` are quick, and need no lane."""
        if request.is_health_check or request.endpoint == schema.STATUS:
            return self._route(request)
        if request.is_ping:
            lane = "promises"
        elif request.is_command:
            lane = "checks"
        else:
            lane = "documents"
        return (yield from self._run_in_lane(lane, partial(self._route, request)))

    def _forward_in_turn(self, request: HttpRequest, requester: Requester) -> Steps[Reply]:
        """Forwards a command to the member that it names. Raises Refused if too many are being forwarded."""
        until = Instant(self.clock.now() + _FORWARD_TURN_WITHIN)
        yield from self._forwarding.take(until, "too many requests are being handed on")
        try:
            forward = partial(self._forward, request, requester, request.for_member)
            return (yield from self._run_in_lane("handed on", forward, _FORWARD_TIMEOUT + 1))
        finally:
            self._forwarding.release()

    def _answer_dcs(self, request: HttpRequest, requester: Requester) -> Steps[Reply]:
        """Answers `/dcs`, after a new poll of the DCS's servers if the client asks for one."""
        if requester.dcs_snapshot is not None and "etcd" in request.query:
            with suppress(Refused):  # the answer then has the last poll, with its age
                yield from self._run_in_lane("etcd", self._published_state.renew_dcs_poll, _ETCD_POLL_WITHIN)
        return (yield from self._run_in_lane("documents", partial(self._relay_dcs_reading, requester.dcs_snapshot)))

    def _relay_dcs_reading(self, snapshot: Snapshot | None) -> Reply:
        """Answers `/dcs` with the reading against which the client's access file was checked."""
        if snapshot is None:
            return Reply(403, "only an access file may read the DCS through an agent")
        state = self._published_state.read()
        alarms = state.cluster.alarms if state.cluster else ()
        reading = RelayedReading(
            scope=state.scope,
            snapshot=snapshot,
            alarms=alarms,
            etcd_members=state.etcd_members,
            etcd_age=self.clock.now() - state.dcs_polled_at,
            dcs=state.dcs,
        )
        return Reply(200, relay.write(reading), JSON)

    def _scrape(self, request: HttpRequest) -> Steps[Reply]:
        """Answers `/metrics`. Scrapes that share WAL positions also share their text, whose verdict is costly."""
        last = self._last_scrape
        arrived = self.clock.now()
        # Both the last text and the WAL positions in it must be recent.
        is_recent = last is not None and arrived - min(last.at, self._positions_read_at) < _POSITIONS_AGE_FOR_METRICS
        if last is not None and is_recent and last.snapshot == self._published_state.read():
            return last.reply
        yield from self._with_positions(request, _POSITIONS_AGE_FOR_METRICS)
        return (yield from self._run_in_lane("documents", partial(self._metrics_newer_than, self.clock.now())))

    def _metrics_newer_than(self, moment: Instant) -> Reply:
        """Returns metrics that were read after that moment. One text serves all scrapes that have waited for it."""
        if self._last_scrape is None or self._last_scrape.at <= moment:
            now = self.clock.now()
            snapshot = self._published_state.read()
            self._last_scrape = _Scrape(now, snapshot, Reply(200, metrics.render(snapshot, now), metrics.TYPE))
        return self._last_scrape.reply

    def _wait_for_start_or_promotion(self) -> Steps[None]:
        """Waits a moment for the end of a start or promotion. The server accepts writes before a cycle has seen that."""
        state = self._published_state
        until = Instant(self.clock.now() + BECOMING_PRIMARY)
        edition = state.edition  # this token changes whenever a new state is published
        with suppress(TimeoutError):
            while _is_becoming_primary(state.last_view):
                edition = yield from waits.delivery(partial(state.after_edition, edition), until)

    def _route(self, request: HttpRequest) -> Reply | AcceptedCommand:
        """Returns the reply from the published state, or the validated command. A leader's ping gets the promise."""
        outcome = routes.answer(request, self._published_state.read(), self.clock.now(), self.clock.wall())
        return self._promise_reply(outcome) if isinstance(outcome, Ping) else outcome

    @property
    def _member_name(self) -> str:
        return str(self._published_state.last_view.me)

    def _with_members(self, request: HttpRequest, requester: Requester) -> HttpRequest:
        """Polls the other members, and returns the request with their answers and with what the client may do."""
        cluster = self._published_state.last_cluster
        poll = NO_ANSWERS if cluster is None else self._members.poll(cluster, self._member_name)
        return replace(request, poll=poll, permission=self._permission(requester))

    def _require_candidate_trials(self, switchover: FailoverRequest) -> None:
        """Has the candidates of an immediate switchover repeat their trials, so that their hazards are current.

        Raises Refused if a candidate has not tried all its databases.
        """
        cluster = self._published_state.last_cluster
        if cluster is None or switchover.allow_hazard or switchover.scheduled_at:
            return
        standbys = (member for member in cluster.members if member.name != cluster.leader_name and member.api_url)
        candidates = [member for member in standbys if switchover.candidate in (None, member.name)]
        # A member that is unreachable or has `nofailover` cannot take over, so its trials do not matter.
        for answer in self._services.client.after_trials(candidates, budget=_TRIALS_WITHIN, longest=_ALL_TRIALS_WITHIN):
            if answer.reachable and not answer.tags.nofailover and (why := hazards.why_unknown(answer)):
                raise Refused(412, f"switchover is not possible: {answer.name} {why}; try again")

    def _permission(self, requester: Requester) -> str:
        """Returns what the client may do on the web page: `operate`, `read`, or `log in` if only an account is missing."""
        refusal = self._refusal_to_operate(requester)
        if refusal is None:
            return "operate"
        return "log in" if refusal.status == 401 else "read"

    def _refusal_to_operate(self, requester: Requester) -> Reply | None:
        """Returns why the client may not request a switchover, or None if it may.

        A client whose account is too weak is refused as if it had sent none, so that a browser asks its user for another.
        """
        refuse_switchover = partial(
            self.options.access.refusal, members=self._member_addresses, level=Level.OPERATE, endpoint=schema.SWITCHOVER
        )
        if refuse_switchover(requester) is None:
            return None
        anonymous_requester = replace(requester, authorization="")
        return refuse_switchover(anonymous_requester)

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
            detail = f": {error.detail}" if error.detail else ""
            return Reply(503, f"{error}{detail}")
        return Reply(answer.status, answer.text)

    def _member_addresses(self) -> frozenset[str]:
        return member_addresses(api_status.known_cluster(self._published_state.read(), self.clock.now()))

    def _max_positions_age(self, request: HttpRequest) -> float | None:
        """Returns how many seconds old the answer's WAL positions may be, or None if the last cycle's will do."""
        if request.detailed or request.asks_members:
            return _POSITIONS_AGE_FOR_METRICS
        if request.endpoint == schema.STATUS and failover_requests.is_handover_near(self._published_state.last_view):
            return _POSITIONS_AGE_FOR_HANDOVER
        return None

    def _with_positions(self, request: HttpRequest, max_age: float) -> Steps[HttpRequest]:
        """Renews the published WAL positions, and returns the request with whether they are at most `max_age` old now."""
        oldest = self.clock.now() - max_age
        with suppress(Refused):
            yield from self._run_in_lane("positions", partial(self._renew_positions, max_age), _POSITIONS_WITHIN)
        return replace(request, has_current_lsn=self._published_state.positions_at >= oldest)

    def _renew_positions(self, max_age: float) -> None:
        """Reads the server's positions again, if it answered in the last cycle. One query serves all waiting clients."""
        with suppress(ServerError):  # the cycles query the server too, and report the error
            server = self._published_state.read().view.server
            can_be_queried = api_status.answers_queries(server) and not server.problem
            if can_be_queried and self.clock.now() - self._positions_read_at >= max_age:
                positions = self._services.server.positions(_POSITIONS_QUERY_TIMEOUT)
                self._positions_read_at = self.clock.now()
                self._published_state.set_positions(positions, self._positions_read_at)

    def _promise_reply(self, ping: Ping) -> Reply:
        """Makes the failsafe promise that a leader asks for, and returns the reply.

        The promise counts from now, and the leader counts from when it sent the request. So the promise outlasts the
        leader's use of it.
        """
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
        may_name_programs = self._is_trusted(requester)

        def queue(reply: Callable[[Reply], None]) -> None:
            command = Command(
                operation=accepted.operation,
                body=accepted.body,
                reply=reply,
                deadline=deadline,
                requested_by=requester.description,
                may_name_programs=may_name_programs,
                query=request.query,
            )
            if not self._services.command_queue.put(command):
                reply(Reply(503, "too many requests wait: the member is busy or stuck"))

        try:
            return (yield from waits.delivery(queue, deadline))
        except TimeoutError:
            return accepted.limit.reply


def _is_becoming_primary(view: View) -> bool:
    return isinstance(member_key.running_job(view), StartPrimary | Promote) and view.server.phase is not Phase.PRIMARY
