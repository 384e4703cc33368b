"""Answers a request: checks access, then replies from the published state, queues a command, or makes a promise.

A connection calls three methods for each request: `identify` verifies the token of an *access file*, which a client may have
in place of an account; `refusal` checks access; and `answer` makes the reply. Sockets and HTTP are handled elsewhere.

Health checks and `/patroni` are answered in the server's thread. Work that may block or take long goes to a *lane*, a queue
that a helper thread serves (`waits`). Each kind of slow work has its own lane, so that it cannot delay the other kinds, even
under a flood of requests. The methods that return `Steps` are generators, which yield while they wait.

In failsafe mode, a leader that cannot reach the DCS sends a *ping*, which asks for the *promise* not to take over. That
promise is made here and not by the loop, which may be waiting for the DCS.
"""

import logging
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import lru_cache, partial
from typing import TypeVar

import pgctl
from pgctl.agent.api import freshness, member_calls, routes, waits
from pgctl.agent.api import status as api_status
from pgctl.agent.api.access import Access, Requester, member_addresses
from pgctl.agent.api.dcs_reader import DcsReader
from pgctl.agent.api.freshness import MetricsCache, PositionsReader
from pgctl.agent.api.gatekeeper import Gatekeeper, may_resolve_names
from pgctl.agent.api.held_checks import HeldChecks
from pgctl.agent.api.members import NO_ANSWERS, MemberPoller, last_known_cluster
from pgctl.agent.api.routes import HttpRequest
from pgctl.agent.api.validation.request import AcceptedCommand
from pgctl.agent.api.waits import Lane, Lanes, Steps, Turns
from pgctl.agent.shared.balancers import Balancers
from pgctl.agent.shared.command_queue import JSON, Command, Refused, Reply
from pgctl.agent.shared.handlers import Handlers
from pgctl.agent.shared.services import SharedServices
from pgctl.config.sections import RestSection
from pgctl.dcs import relay
from pgctl.dcs.relay import RelayedReading
from pgctl.dcs.store import Snapshot
from pgctl.ha.reporting import member_key
from pgctl.ha.types.jobs import Promote, StartPrimary
from pgctl.ha.types.view import View
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.server.server_state import Phase
from pgctl.model.stored import access_grants
from pgctl.model.stored.failsafe import Ping
from pgctl.primitives.units import Instant, Seconds
from pgctl.rest import operations, schema

log = logging.getLogger(__name__)

T = TypeVar("T")

_MAX_FORWARDED_AT_ONCE = 3
_LANE_TIMEOUT = Seconds(60.0)
"""Time for a request to get through a lane."""
_FORWARD_TURN_WITHIN = Seconds(1.0)
"""A command waits this long if too many others are being forwarded."""
_ETCD_POLL_WITHIN = 2.5
"""Seconds for a poll of etcd's members, of which one may be lost."""
_REFRESH_WITHIN = 0.25
"""Seconds that an answer waits for a new reading of the catalogs or of the DCS's servers. Then it uses the last one."""
_POSITIONS_WITHIN = Seconds(0.5)
"""An answer waits this long for new WAL positions. The asking member waits longer, so a slow server does not make
its agent seem gone.
"""
_PROMOTION_WITHIN = 0.5
"""A health check for the primary waits this many seconds for a promotion, which is less than a load balancer's timeout."""
_COMPARISON_WITHIN = 1.0
"""A health check of a standby that has just opened waits this many seconds for its comparison with the leader."""


@dataclass(frozen=True, slots=True)
class ApiOptions:
    """Everything that depends on the section `restapi`. A reload replaces it as a whole."""

    section: RestSection
    access: Access
    headers: Mapping[str, str]
    """The headers of every reply."""

    @classmethod
    def of(cls, section: RestSection) -> "ApiOptions":
        """Builds the options. This resolves the allowlist's names, so it may take a while."""
        hides_version = section.server_tokens.lower() == "productonly"
        server = "pgctl" if hides_version else f"pgctl/{pgctl.__version__}"
        extra_headers = {**section.http_extra_headers, **(section.https_extra_headers if section.certfile else {})}
        return cls(
            section,
            Access(section),
            {"Server": server} | {name: _header_value(text) for name, text in extra_headers.items()},
        )


def _header_value(text: str) -> str:
    """The text without line breaks, which would end the header."""
    return text.replace("\r", " ").replace("\n", " ").encode("latin-1", "replace").decode("latin-1")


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
        self._positions = PositionsReader(services)
        self._metrics = MetricsCache(services, self._positions)
        self._forwarding_turns = Turns(_MAX_FORWARDED_AT_ONCE)
        self.lanes = Lanes(widths={Lane.FORWARDING: _MAX_FORWARDED_AT_ONCE})

    def _run_in_lane(self, lane: Lane, work: Callable[[], T], within: float = _LANE_TIMEOUT) -> Steps[T]:
        """Runs `work` in a helper thread, and returns its result. Raises Refused if it is not done in time."""
        return self.lanes.run(lane, work, Instant(self.clock.now() + within))

    def identify(self, requester: Requester) -> Steps[Requester]:
        """Returns the requester with the grant of its access file, if it has one. Raises Refused unless that is valid."""
        if requester.token is None or self.options.access.refusal_of_any_request(requester):
            return requester
        reading = yield from self._run_in_lane(Lane.DCS_READING, partial(self._dcs.read_after, self.clock.now()))
        grant = access_grants.find(reading.grants, requester.token)
        if (why := access_grants.refusal(grant, self.clock.wall())) is not None:
            raise Refused(401, f"{ApiAnswer.FILE_REFUSED}: {why}")
        return replace(requester, grant=grant, dcs_snapshot=reading.snapshot)

    def refusal(self, request: HttpRequest, requester: Requester) -> Steps[Reply | None]:
        """Returns the reply that refuses the request, or None if `requester` may make it."""

        def check_access() -> Reply | None:
            return self._gatekeeper.refusal_of_request(request, requester)

        if may_resolve_names(request, requester):
            return (yield from self._run_in_lane(Lane.VALIDATION, check_access))
        return check_access()

    def answer(self, request: HttpRequest, requester: Requester, balancer_state: str = "") -> Steps[Reply]:
        """Returns the reply to a request that was not refused. For a command it waits until the loop replies or time is up.

        `balancer_state` is what HAProxy believes of this member, such as `UP` or `DOWN`, if its check says so.
        """
        if request.endpoint == schema.CONFIG:
            request = replace(request, may_see_secrets=self.options.access.may_see_secrets(requester))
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
            return (yield from self._answer_metrics())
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
                require_trials = partial(member_calls.require_candidate_trials, self._services, outcome.body)
                yield from self._run_in_lane(Lane.OTHER_MEMBERS, require_trials)
            return (yield from self._enqueue(request, requester, outcome))
        self._record_health_check(request, requester, balancer_state, is_held=is_held, passed=outcome.status == 200)
        # Anybody may make a health check, but its body is the member's status, which only a permitted reader may see.
        hides_body = request.is_health_check and self.options.access.refusal_to_read(requester, resolve=False)
        return Reply(outcome.status) if hides_body else outcome

    def _record_health_check(
        self, request: HttpRequest, requester: Requester, balancer_state: str, *, is_held: bool, passed: bool
    ) -> None:
        """Records which answer a load balancer got, so that others can wait until all balancers have noticed a change.

        `balancers` has the checks for the primary, for which the poolers wait. `role_checks` has all checks that depend on
        the role, for which a drain of clients waits. If HAProxy has sent its state, `answer` has recorded that instead.
        """
        if request.asks_for_primary and not is_held:  # a held check learns of a change at once, so nobody waits for it
            self.balancers.note(requester.address, self.clock.now(), leads=passed)
        if request.role_check and not balancer_state:
            self._services.role_checks.note(requester.address, request.role_check, self.clock.now(), passed=passed)

    def _repeat_trials(self, request: HttpRequest) -> Steps[None]:
        """Repeats the *trials*, which test what a change of primary needs, and waits as long as the request allows."""
        repeat_trials = partial(self._published_state.repeat_trials, request.is_routine)
        with suppress(Refused):  # the answer then has the last outcomes
            yield from self._run_in_lane(Lane.TRIALS, repeat_trials, request.trials_within)

    def _refresh_state(self, request: HttpRequest, requester: Requester, *, is_held: bool) -> Steps[HttpRequest]:
        """Renews the parts of the published state that the answer needs, and returns the request with the results."""
        if (max_age := freshness.max_positions_age(request, self._published_state.last_view)) is not None:
            oldest_allowed = self.clock.now() - max_age
            yield from self._renew_positions(max_age)
            request = replace(request, has_current_lsn=self._published_state.positions_at >= oldest_allowed)
        if request.wants_catalogs:
            with suppress(Refused):  # the answer then has the last findings
                yield from self._run_in_lane(Lane.CATALOGS, self._published_state.renew_observations, _REFRESH_WITHIN)
        if request.asks_for_primary and not is_held:
            # The server accepts writes before a cycle has seen the end of its start or promotion.
            yield from self._wait_while(_is_becoming_primary, _PROMOTION_WITHIN)
        elif request.role_check and not is_held:
            # The member key already says "running", and a client that has read it expects the check to pass.
            yield from self._wait_while(self._published_state.awaits_comparison, _COMPARISON_WITHIN)
        if request.endpoint == schema.OVERVIEW:
            with suppress(Refused):  # the page then shows the age of the last poll, and has this one with its next request
                yield from self._run_in_lane(Lane.DCS_POLL, self._published_state.renew_dcs_poll, _REFRESH_WITHIN)
        if request.asks_members:
            request = yield from self._run_in_lane(Lane.OTHER_MEMBERS, partial(self._with_members, request, requester))
        return request

    def _route_in_lane(self, request: HttpRequest) -> Steps[Reply | AcceptedCommand]:
        """Routes the request in the lane for its kind. Health checks and `/patroni` are quick, and need no lane."""
        if request.is_health_check or request.endpoint == schema.STATUS:
            return self._route(request)
        if request.is_ping:
            lane = Lane.PROMISES
        elif request.is_command:
            lane = Lane.VALIDATION
        else:
            lane = Lane.DOCUMENTS
        return (yield from self._run_in_lane(lane, partial(self._route, request)))

    def _forward_in_turn(self, request: HttpRequest, requester: Requester) -> Steps[Reply]:
        """Forwards a command to the member that it names. Raises Refused if too many are being forwarded."""
        until = Instant(self.clock.now() + _FORWARD_TURN_WITHIN)
        yield from self._forwarding_turns.take(until, "too many requests are being handed on")
        try:
            forward = partial(member_calls.forward, self._services, request, requester)
            return (yield from self._run_in_lane(Lane.FORWARDING, forward, member_calls.FORWARD_TIMEOUT + 1))
        except Refused:  # the time is up, and the call may have left
            return Reply(503, f"{request.for_member} has not answered in time; {ApiAnswer.MAY_STILL_HAPPEN}")
        finally:
            self._forwarding_turns.release()

    def _answer_dcs(self, request: HttpRequest, requester: Requester) -> Steps[Reply]:
        """Answers `/dcs`, after a new poll of the DCS's servers if the client asks for one."""
        if requester.dcs_snapshot is not None and "etcd" in request.query:
            with suppress(Refused):  # the answer then has the last poll, with its age
                yield from self._run_in_lane(Lane.DCS_POLL, self._published_state.renew_dcs_poll, _ETCD_POLL_WITHIN)
        return (yield from self._run_in_lane(Lane.DOCUMENTS, partial(self._relay_dcs_reading, requester.dcs_snapshot)))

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

    def _answer_metrics(self) -> Steps[Reply]:
        """Answers `/metrics` from the cache, or else with new WAL positions."""
        if (cached_reply := self._metrics.reusable_reply()) is not None:
            return cached_reply
        yield from self._renew_positions(freshness.MAX_POSITIONS_AGE)
        return (yield from self._run_in_lane(Lane.DOCUMENTS, partial(self._metrics.reply_newer_than, self.clock.now())))

    def _wait_while(self, holds: Callable[[View], bool], longest: float) -> Steps[None]:
        """Waits while a condition holds of the published view, for `longest` seconds at most."""
        state = self._published_state
        until = Instant(self.clock.now() + longest)
        edition = state.edition  # this token changes whenever a new state is published
        with suppress(TimeoutError):
            while holds(state.last_view):
                edition = yield from waits.delivery(partial(state.after_edition, edition), until)

    def _route(self, request: HttpRequest) -> Reply | AcceptedCommand:
        """Returns the reply from the published state, or the validated command. A leader's ping gets the promise."""
        outcome = routes.answer(request, self._published_state.read(), self.clock.now(), self.clock.wall())
        return self._make_promise(outcome) if isinstance(outcome, Ping) else outcome

    @property
    def _member_name(self) -> str:
        return str(self._published_state.last_view.me)

    def _with_members(self, request: HttpRequest, requester: Requester) -> HttpRequest:
        """Polls the other members, and returns the request with their answers and with what the client may do."""
        cluster = last_known_cluster(self._published_state.read())
        poll = NO_ANSWERS if cluster is None else self._members.poll(cluster, self._member_name)
        return replace(request, poll=poll, permission=self._gatekeeper.web_page_permission(requester))

    @property
    def _gatekeeper(self) -> Gatekeeper:
        """Returns a gatekeeper for the present options, which a reload may have replaced."""
        return Gatekeeper(self.options.access, self._member_addresses)

    def _member_addresses(self) -> frozenset[str]:
        return member_addresses(api_status.known_cluster(self._published_state.read(), self.clock.now()))

    def _renew_positions(self, max_age: float) -> Steps[None]:
        """Has the published WAL positions renewed if they are older than `max_age`, and waits a moment for that."""
        with suppress(Refused):  # the answer then has the last positions
            yield from self._run_in_lane(Lane.WAL_POSITIONS, partial(self._positions.renew, max_age), _POSITIONS_WITHIN)

    def _make_promise(self, ping: Ping) -> Reply:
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
        # The leader record is read after the promise, because until then this member could try to take over.
        return Reply(200, schema.ACCEPTED, headers=api_status.promise_headers(self._published_state.read(), now))

    def _enqueue(self, request: HttpRequest, requester: Requester, accepted: AcceptedCommand) -> Steps[Reply]:
        """Queues a command, and waits for the loop's reply until the time limit."""
        deadline = Instant(self.clock.now() + accepted.limit.seconds)
        may_name_programs = self._gatekeeper.is_trusted(requester)

        def queue(reply: Callable[[Reply], None]) -> None:
            command = Command(
                operation=accepted.operation,
                body=accepted.body,
                reply=reply,
                deadline=deadline,
                requested_by=requester.description,
                may_name_programs=may_name_programs,
                query=request.query,
                premises=request.premises,
            )
            if not self._services.command_queue.put(command):
                reply(Reply(503, "too many requests wait: the member is busy or stuck"))

        try:
            return (yield from waits.delivery(queue, deadline))
        except TimeoutError:
            return accepted.limit.reply


def _is_becoming_primary(view: View) -> bool:
    return isinstance(member_key.running_job(view), StartPrimary | Promote) and view.server.phase is not Phase.PRIMARY
