"""Routes a request to the function that returns its reply, or a command for the queue. Pure: no DCS, no SQL, no wait.

Everything that is read comes from the published state, so a slow DCS or a stuck server never slows a health check. For
`/metrics`, and for `/patroni` with details, for a switchover or for a vote, `handler` first renews the WAL positions.
HEAD and OPTIONS are answered as GET on every path, without the body.

The tables at the end of this module map each path to its function.
"""

import json
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import cached_property, lru_cache
from urllib.parse import parse_qsl

from pgctl.agent.api import health as api_health
from pgctl.agent.api import metrics, overview, page
from pgctl.agent.api import status as api_status
from pgctl.agent.api.explain import explain
from pgctl.agent.api.members import NO_ANSWERS, MemberPoll, last_known_cluster
from pgctl.agent.api.validation import request as validation
from pgctl.agent.api.validation.request import AcceptedCommand
from pgctl.agent.shared.command_queue import JSON, Reply
from pgctl.agent.shared.handlers import ChangeRequest, Handlers
from pgctl.agent.shared.published_state import AgentSnapshot
from pgctl.model.documents import cluster_documents, explanation_document
from pgctl.model.event_history import event_text
from pgctl.model.failover.failover_checks import rejections
from pgctl.model.overview import announcement, forecast
from pgctl.model.settings import secret_settings
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.failsafe import Ping
from pgctl.model.stored.premises import Premises
from pgctl.model.values import json_values
from pgctl.primitives.units import Instant, Wall, parse_bool
from pgctl.rest import documents, schema
from pgctl.rest.operation import Level

_SCHEME_AND_HOST = re.compile(r"\Ahttps?://[^/?]*", re.IGNORECASE)
"""It matches the start of a target in absolute form, such as `http://db1:8008` in `http://db1:8008/primary`."""
_MAX_TRIALS_WAIT_S = 10.0
UNSUPPORTED = Reply(501, "Server does not support this operation")


@dataclass(frozen=True)
class HttpRequest:
    """This is a parsed request. Its properties tell `handler` what the answer needs."""

    method: str
    path: str
    """It has one leading slash, and keeps its further segments."""
    query: Mapping[str, str]
    body: bytes | None = None
    """It is None if none was sent."""
    poll: MemberPoll = NO_ANSWERS
    """The other members' answers, if `asks_members`."""
    permission: str = ""
    """What its sender may do: `operate`, `read` or `log in`."""
    has_current_lsn: bool = False
    """Whether the published WAL positions were renewed for it."""
    may_see_secrets: bool = False
    """The client may see the secrets in the settings."""
    premises: Premises | None = None
    all_handlers: Handlers = field(default=(), repr=False, compare=False)
    """The handlers of all operations: those of the core, and of the agent's features."""

    @cached_property
    def endpoint(self) -> str:
        """The first segment, which picks the handler."""
        return "/" + self.path[1:].partition("/")[0]

    @cached_property
    def handlers(self) -> Handlers:
        """The handlers for this method and path. The body chooses among them."""
        return [
            handler
            for handler in self.all_handlers
            if (handler.operation.method, handler.operation.path) == (self.method, self.endpoint)
        ]

    @cached_property
    def level(self) -> Level:
        """The level of account that a command needs.

        It is checked before the body has chosen among the path's operations, so the highest of their levels counts.
        """
        return max(handler.operation.level for handler in self.handlers)

    @cached_property
    def is_command(self) -> bool:
        """Whether this is one of the known commands."""
        return bool(self.handlers)

    @cached_property
    def is_anonymous(self) -> bool:
        """Whether this is a command that needs no account."""
        return self.is_command and self.level is Level.NOTHING

    @cached_property
    def asked_about(self) -> "HttpRequest":
        """For `/permission/PATH`, this is the command `POST /PATH`, whose permission the client asks about."""
        return HttpRequest("POST", self.path.removeprefix(schema.PERMISSION), {}, all_handlers=self.all_handlers)

    @cached_property
    def is_ping(self) -> bool:
        """Whether a leader in failsafe mode asks for a promise."""
        return self.is_command and self.endpoint == schema.FAILSAFE

    @cached_property
    def is_health_check(self) -> bool:
        """Whether only the status code of the answer matters. Any path that is no known document or command is a check."""
        is_check_path = self.endpoint in (schema.LIVENESS, schema.READINESS) or self.endpoint not in _KNOWN_GET_PATHS
        return is_check_path and not (self.is_command or self.asks_members)

    @cached_property
    def asks_members(self) -> bool:
        """Whether the answer needs the present state of all members."""
        return self.endpoint in _GET_ROUTES_WITH_POLL and self.method in schema.READS

    @cached_property
    def for_member(self) -> str:
        """The member that is to carry out the command; empty for this one."""
        return self.query.get("member", "") if self.is_command and self.endpoint in _FORWARDABLE_COMMANDS else ""

    @cached_property
    def detailed(self) -> bool:
        """Whether another member asks for current positions, and for the details that an overview shows."""
        return self.endpoint == schema.STATUS and parse_bool(self.query.get("detail")) is True

    @cached_property
    def trials_within(self) -> float:
        """Seconds for which a detailed status waits for new trials, or 0 if it asks for none.

        The *trials* test in each database what a change of primary needs.
        """
        if not self.detailed:
            return 0.0
        requested_s = json_values.seconds(json_values.load(self.query.get("trials", "")))
        return min(requested_s or 0.0, _MAX_TRIALS_WAIT_S)

    @cached_property
    def is_routine(self) -> bool:
        """Whether the client needs the trials (see `trials_within`) repeated in a few databases only, not in all."""
        return parse_bool(self.query.get("routine")) is True

    @cached_property
    def wants_catalogs(self) -> bool:
        """Whether the details need a new reading of the catalogs."""
        return self.detailed and parse_bool(self.query.get("catalogs")) is not False

    @cached_property
    def role_check(self) -> str:
        """For a check of the role, such as `/replica`, this is its path and query, as a key under which it is recorded.

        A drained member fails these checks. It is empty for `/health` and for any other request.
        """
        checks_role = self.is_health_check and api_health.check_name(self.path) not in ("", "health")
        return f"{self.path} {sorted(self.query.items())}" if checks_role else ""

    @cached_property
    def asks_for_primary(self) -> bool:
        """A health check that only the primary passes."""
        return self.is_health_check and api_health.check_name(self.path) == "primary"


def parse_request(method: str, target: str, all_handlers: Handlers = ()) -> HttpRequest:
    """Parses a method and a target. Blank parameters are dropped; of repeated ones the first counts."""
    path, _, query = _SCHEME_AND_HOST.sub("", target, count=1).partition("?")
    parameters: dict[str, str] = {}
    for name, value in parse_qsl(query):
        parameters.setdefault(name, value)
    return HttpRequest(method, "/" + path.lstrip("/"), parameters, all_handlers=all_handlers)


def answer(request: HttpRequest, snapshot: AgentSnapshot, now: Instant, wall: Wall) -> Reply | AcceptedCommand | Ping:
    """Answers a request whose access has been checked.

    A valid command is returned for the caller to queue, and a leader's `Ping` for the caller to make the failsafe promise.
    """
    if request.is_command:
        return validation.judge(request.handlers, ChangeRequest(request.body, snapshot, now, wall))
    if request.method not in schema.READS:
        return UNSUPPORTED
    if request.asks_members:
        return _GET_ROUTES_WITH_POLL[request.endpoint](request, snapshot, now, wall)
    make_reply = _GET_ROUTES.get(request.endpoint, _health_check_reply)
    return make_reply(request, snapshot, now)


def _json_reply(status: int, value: object) -> Reply:
    """JSON with a space after `:` and `,`, as Patroni writes it."""
    return Reply(status, json.dumps(value, default=str), JSON)


def _health_check_reply(request: HttpRequest, snapshot: AgentSnapshot, now: Instant) -> Reply:
    try:
        is_healthy = api_health.passes_check(request.path, request.query, snapshot, api_status.summary(snapshot, now), now)
    except api_health.BadQuery as error:
        return Reply(400, str(error))
    return _json_reply(200 if is_healthy else 503, api_status.status(snapshot, now))


def check_status(request: HttpRequest, snapshot: AgentSnapshot, now: Instant) -> int:
    """Returns the status with which a health check would be answered, and saves the cost of its body."""
    if request.endpoint in _GET_ROUTES:
        return _GET_ROUTES[request.endpoint](request, snapshot, now).status
    try:
        is_healthy = api_health.passes_check(request.path, request.query, snapshot, api_status.summary(snapshot, now), now)
    except api_health.BadQuery:
        return 400
    return 200 if is_healthy else 503


def _status_reply(request: HttpRequest, snapshot: AgentSnapshot, now: Instant) -> Reply:
    return _json_reply(
        200, api_status.status(snapshot, now, detailed=request.detailed, has_current_lsn=request.has_current_lsn)
    )


def _dcs_not_read_reply(snapshot: AgentSnapshot) -> Reply:
    cause = f": {snapshot.view.dcs_problem}" if snapshot.view.dcs_problem else ""
    return Reply(503, f"the DCS has not been read yet{cause}")


def _stored_document(request: HttpRequest, snapshot: AgentSnapshot, now: Instant) -> Reply:
    """Answers with a document from the last reading of the DCS. The status is 503 once that reading is outdated."""
    if snapshot.cluster is None:
        # The command line needs the members in order to ask them.
        recorded = last_known_cluster(snapshot) if request.endpoint == schema.CLUSTER else None
        return _dcs_not_read_reply(snapshot) if recorded is None else _json_reply(503, documents.write_cluster(recorded))
    cluster = snapshot.cluster
    if request.endpoint == schema.CONFIG and cluster.config is not None:
        cluster = cluster._replace(config=secret_settings.for_client(cluster.config, is_trusted=request.may_see_secrets))
    document = _DOCUMENTS[request.endpoint](cluster)
    if document is None:
        return Reply(502, "the DCS holds no usable configuration")
    status = 503 if api_status.known_cluster(snapshot, now) is None else 200
    return Reply(status, _shared_copy(json.dumps(document, default=str)), JSON)


@lru_cache(maxsize=1)
def _shared_copy(text: str) -> str:
    """Returns the previous text if it is equal, so that replies that wait to be sent share one copy of a large document."""
    return text


def _failsafe_topology(_: HttpRequest, snapshot: AgentSnapshot, _now: Instant) -> Reply:
    if not snapshot.view.settings.failsafe_mode:
        return Reply(502, "failsafe_mode is disabled")
    if snapshot.cluster is None or snapshot.cluster.failsafe is None:
        return Reply(502, "the failsafe topology is not known")
    return _json_reply(200, dict(snapshot.cluster.failsafe))


def _overview_reply(request: HttpRequest, snapshot: AgentSnapshot, now: Instant, wall: Wall) -> Reply:
    return _json_reply(
        200,
        overview.overview(snapshot, request.poll, now, wall, request.permission, has_current_lsn=request.has_current_lsn),
    )


def _switchover_forecast(request: HttpRequest, snapshot: AgentSnapshot, now: Instant, wall: Wall) -> Reply:
    """Answers `GET /switchover` with the steps and problems that a switchover would have now, as `--dry-run` shows them."""
    cluster = snapshot.cluster
    statuses = overview.all_statuses(snapshot, request.poll, now)
    if cluster is None:
        return _dcs_not_read_reply(snapshot)
    switchover = FailoverRequest(cluster.leader_name, request.query.get("candidate"))
    switchover_rejections = rejections(
        cluster, switchover, now=datetime.fromtimestamp(wall, UTC), statuses=statuses, failover=False, final=True
    )
    prediction = forecast.of_switchover(cluster, switchover, statuses)
    cautions = (_as_sentence(line) for line in forecast.cautions(cluster, switchover))
    steps = (*prediction.steps, *cautions)
    problems = tuple(
        f"{rejection.own_text or rejection.text}. {rejection.hint}".strip() for rejection in switchover_rejections
    )
    return _json_reply(200, announcement.document(cluster.scope, prediction._replace(steps=steps, problems=problems)))


def _as_sentence(text: str) -> str:
    return f"{text[:1].upper()}{text[1:]}."


def _restart_forecast(request: HttpRequest, snapshot: AgentSnapshot, now: Instant, _: Wall) -> Reply:
    """Answers `GET /restart` with what a restart of one member would do now, or what prevents it."""
    cluster = snapshot.cluster
    name = request.query.get("member") or snapshot.view.me
    if cluster is None:
        return _dcs_not_read_reply(snapshot)
    member = cluster.member(name)
    status = overview.all_statuses(snapshot, request.poll, now).get(name)
    if member is None:
        obstacles = {name: "is no member"}
    elif status is None or not status.answered:
        obstacles = {name: "is unreachable"}
    else:
        obstacles = {}
    prediction = forecast.of_restart(cluster, (member,) if member else (), obstacles, answers=[status] if status else ())
    return _json_reply(200, announcement.document(cluster.scope, prediction))


_DOCUMENTS: Mapping[str, Callable[[Cluster], object]] = {
    schema.CLUSTER: overview.cluster_document,
    schema.HISTORY: lambda cluster: json_values.load(cluster_documents.write_history(cluster.history)),
    schema.EVENTS: lambda cluster: [
        event_text.document(cluster.event_history, event)
        for event in sorted(cluster.event_history.events, key=lambda event: event.at)
    ],
    schema.CONFIG: lambda cluster: cluster.config,
}
"""These functions make the documents that come from the last reading of the DCS alone."""
_GET_ROUTES: Mapping[str, Callable[[HttpRequest, AgentSnapshot, Instant], Reply]] = {
    schema.STATUS: _status_reply,
    schema.LIVENESS: lambda _, snapshot, now: Reply(200 if api_health.is_alive(snapshot, now) else 503),
    schema.READINESS: lambda request, snapshot, now: Reply(
        200 if api_health.is_ready(request.query, snapshot, now) else 503
    ),
    **dict.fromkeys(_DOCUMENTS, _stored_document),
    schema.FAILSAFE: _failsafe_topology,
    schema.METRICS: lambda _, snapshot, now: Reply(200, metrics.render(snapshot, now), metrics.TYPE),
    schema.EXPLAIN: lambda _, snapshot, now: _json_reply(200, explanation_document.write(explain(snapshot, now))),
    schema.PERMISSION: lambda *_: _json_reply(200, {"permitted": True}),  # the access check has passed
    schema.PAGE: lambda *_: page.reply(),
    schema.LOGIN: lambda *_: Reply(303, "", headers={"Location": schema.PAGE[1:]}),  # the sender has logged in
}
"""These functions answer GET from the published state. Any other path is a health check."""
_KNOWN_GET_PATHS = frozenset({*_GET_ROUTES, schema.DCS})
"""This includes `/dcs`, which `handler` answers itself."""
_FORWARDABLE_COMMANDS = (schema.RESTART, schema.RELOAD)
"""With `?member=NAME`, these commands are forwarded to that member."""
_GET_ROUTES_WITH_POLL: Mapping[str, Callable[[HttpRequest, AgentSnapshot, Instant, Wall], Reply]] = {
    schema.OVERVIEW: _overview_reply,
    schema.SWITCHOVER: _switchover_forecast,
    schema.RESTART: _restart_forecast,
}
"""These functions answer GET from the published state and from the current answers of all members."""
