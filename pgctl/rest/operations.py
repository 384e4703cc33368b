"""Lists the core's operations, with their requests and answers. The fields' names are those of the JSON bodies.

An `Operation` has a method, a path, the level that an account needs, the type of the request, and the type of the answer. A
`Form` reads a value in a special way: its function returns None for a wrong value, and `problem` is then the error message.

To *drain* a member is to move its clients away before maintenance. Refusals have the texts that Patroni's clients know.
"""

from contextlib import suppress
from typing import Annotated, Any, NamedTuple

from pgctl.model.members.member import RejectedParameter
from pgctl.model.overview import restarts
from pgctl.model.server import clone_plan, hot_pages
from pgctl.model.server.hot_pages import Region
from pgctl.model.server.observations import Transaction
from pgctl.model.server.server_config import OverriddenSetting
from pgctl.model.stored import drains
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.values import json_values
from pgctl.model.values.json_codec import Form
from pgctl.primitives.units import parse_seconds
from pgctl.rest import bodies, schema
from pgctl.rest.operation import DOCUMENT, NO_BODY, Document, DryRun, Level, Operation


class SettingsCheck(NamedTuple):
    """What a member finds in proposed settings: the parameters that its server would reject, or must restart for."""

    rejected: tuple[RejectedParameter, ...]
    needs_restart: tuple[str, ...] | None = None
    """The parameters whose new values need a restart. It is None if the member cannot tell."""
    overridden: tuple[OverriddenSetting, ...] = ()


class Restart(NamedTuple):
    """A request to restart the server. `role`, `postgres_version` and `restart_pending` are conditions for doing so."""

    schedule: str | None = None
    role: str | None = None
    postgres_version: str | None = None
    timeout: float | str | None = None
    """A client may send it with a unit. The agent reads it as seconds."""
    restart_pending: bool = False
    in_turn: bool = False
    """The members that have the same schedule restart one after the other."""


class Reinitialize(NamedTuple):
    force: bool = False
    from_leader: bool = False
    accept_data_loss: bool = False
    keep_data: bool = False
    """The present data must not be deleted before the clone works."""


class ReinitializePlan(NamedTuple):
    """What a member would do if it were asked to reinitialize."""

    data_go_first: str | None
    """Why the present data would be deleted before the clone begins, or None if they would not."""
    refusal: str | None
    """Why the member would refuse the request, or None if it would not."""
    sets_aside: bool = False
    """The present data would stay on the host after the clone, because they may have what no other member has."""


class Forget(NamedTuple):
    member: Annotated[str, Form(json_values.name, problem="should be the name of the member to forget")]


def _read_drain_time(value: object) -> float | None:
    seconds = json_values.seconds(value)
    return seconds if seconds and seconds <= drains.MAX_DURATION_S else None


class BeginDrain(NamedTuple):
    member: str
    seconds: Annotated[float, Form(_read_drain_time, problem="should be positive, and at most 30 days")]
    beside: tuple[str, ...] = ()
    """The members that are drained already. The sender has checked that the cluster can spare this member in addition."""
    dry_run: bool = False


class NamedMember(NamedTuple):
    """A request that only names the member that it is about."""

    member: str


class EndSessions(NamedTuple):
    """A request to end the client sessions on a drained member. By default only those between transactions are ended."""

    in_use: bool = False
    """All sessions are ended, even in the middle of a transaction."""
    just_begun: bool = False
    """The sessions at the very start of a transaction are ended too."""
    after_balancers: bool = False
    """No session is ended while a load balancer may still send clients to the member."""
    grace: float = 0
    """The seconds that the drain has given transactions to finish. The agent only uses them to count `Clients.short`."""


class Clients(NamedTuple):
    """The state of a drained member's clients, after `EndSessions` was carried out."""

    left: int
    """The number of sessions that remain."""
    interrupted: int
    """The number of transactions that this request has interrupted."""
    holds_address: bool
    """The member's host still has the cluster's virtual IP address."""
    balancers: tuple[str, ...] = ()
    """The addresses of the load balancers that are waited for."""
    short: int = 0
    """The number of interrupted transactions that had run for less than the grace period."""
    cut: tuple[int, ...] = ()
    """The pids of the queries whose connection somebody else has closed."""


DRAINS_CHANGED = 412
"""An agent answers `BeginDrain` with this status if a member is drained that is not in its `beside`."""


class Prewarm(NamedTuple):
    """A request to read these pages into the cache, for at most `timeout` seconds."""

    timeout: Annotated[float, Form(lambda value: json_values.seconds(value) or None, problem="should be positive")]
    regions: Annotated[list[Region], Form(hot_pages.read_regions, problem="should list the pages to read")]


class Prewarmed(NamedTuple):
    bytes: int
    complete: bool


class LongTransactions(NamedTuple):
    transactions: tuple[Transaction, ...] = ()


class Notified(NamedTuple):
    """The result of sending a test alert. `answers` has one line for each recipient."""

    sent: bool = True
    answers: tuple[str, ...] = ()


def _read_restart_timeout(value: object) -> float:
    """Converts a number, or a text with a unit, to seconds. Raises ValueError."""
    if isinstance(value, str | int | float):
        with suppress(ValueError):
            seconds = parse_seconds(value)
            if 0 < seconds < 1e9:
                return seconds
    raise ValueError("Timeout should be a positive number of seconds")


def _read_restart_field(body: Document, name: str) -> Any:
    """Returns the validated value of one field of a restart request. Raises ValueError, also for an unknown field."""
    value = body[name]
    match name:
        case "restart_pending" if value is None:  # the mere presence of the field sets the condition
            return True
        case "restart_pending" | "in_turn":
            return bool(bodies.read_field(bool | None, body, name))
        case "timeout":
            return _read_restart_timeout(value)
        case "role" if value not in ("primary", "standby_leader", "replica"):
            raise ValueError("PostgreSQL role should be either primary, standby_leader, or replica")
        case "postgres_version" if (reason := restarts.version_error(str(value))) is not None:
            raise ValueError(reason)
        case "schedule" | "role" | "postgres_version":
            return str(value)
    raise ValueError(f"Unknown filter for the scheduled restart: {name}")


def _read_restart(body: Document) -> Restart:
    return Restart(**{name: _read_restart_field(body, name) for name in body})


def _read_reinitialize(body: Document) -> Reinitialize:
    """Reads the request, whose keys may have hyphens instead of underscores, as in `from-leader`."""
    request: Reinitialize = bodies.read(Reinitialize, {name.replace("-", "_"): value for name, value in body.items()})
    return request


def _read_switchover(body: Document) -> FailoverRequest:
    bodies.read(DOCUMENT, body)  # raises ValueError for an empty body
    candidate = json_values.name(body.get("candidate")) or json_values.name(body.get("member"))
    leader = json_values.name(body.get("leader"))
    scheduled_at, schedule_error = json_values.timestamp(body.get("scheduled_at") or None)
    return FailoverRequest(
        leader,
        candidate,
        scheduled_at,
        schedule_error,
        schedule_lacks_zone=json_values.lacks_zone(body.get("scheduled_at")),
        allow_slot_loss=bool(bodies.read_field(bool | None, body, "allow_slot_loss")),
        allow_hazard=bool(bodies.read_field(bool | None, body, "allow_hazard")),
        site=None if candidate else json_values.name(body.get("site")),
    )


def _write_switchover(request: FailoverRequest) -> Document:
    fields = {name: getattr(request, name) for name in ("leader", "candidate", "site", "allow_slot_loss", "allow_hazard")}
    fields["scheduled_at"] = request.scheduled_at.isoformat() if request.scheduled_at else None
    return {name: value for name, value in fields.items() if value}


# These requests are also sent by Patroni's clients, so they are read in the forms that those send, such as `from-leader`.
_RESTART = Form(_read_restart, bodies.write_without_defaults)
_REINITIALIZE: Form[Reinitialize] = Form(_read_reinitialize, bodies.write_without_defaults)
_PLAN = bodies.form_requiring("data_go_first", ReinitializePlan)
"""The default of that field would promise that the data are kept, so an answer without it is not taken for a plan."""
_SWITCHOVER = Form(_read_switchover, _write_switchover)
_PING: Form[Document] = Form(dict)
"""The body of a failsafe ping. Any body is accepted here, and the handler validates it.

As in Patroni, a member that would refuse every ping says so before it looks at the body.
"""

PATCH_SETTINGS = Operation("PATCH", schema.CONFIG, Level.ADMINISTER, DOCUMENT, DOCUMENT)
REPLACE_SETTINGS = Operation("PUT", schema.CONFIG, Level.ADMINISTER, DOCUMENT, DOCUMENT)
CHECK_SETTINGS = Operation("POST", schema.CONFIG, Level.ADMINISTER, DOCUMENT, SettingsCheck, is_question=True)
PAUSE = Operation("POST", schema.PAUSE, Level.OPERATE, NO_BODY, str)
RESUME = Operation("DELETE", schema.PAUSE, Level.OPERATE, NO_BODY, str)
RELOAD = Operation("POST", schema.RELOAD, Level.OPERATE, NO_BODY, str)
RESTART = Operation("POST", schema.RESTART, Level.OPERATE, _RESTART, str)
CANCEL_RESTART = Operation("DELETE", schema.RESTART, Level.OPERATE, NO_BODY, str)
STOP = Operation("POST", "/stop", Level.OPERATE, DryRun, str, within=300)
"""Stops the server of a member in maintenance mode."""
REINITIALIZE = Operation("POST", schema.REINITIALIZE, Level.OPERATE, _REINITIALIZE, str)
CANCEL_REINITIALIZE = Operation("DELETE", schema.REINITIALIZE, Level.OPERATE, NO_BODY, str)
PLAN_CLONE = Operation(
    "POST",
    schema.REINITIALIZE_CHECK,
    Level.OPERATE,
    _REINITIALIZE,
    _PLAN,
    within=clone_plan.ANSWER_WITHIN,
    is_question=True,
    usually_within=20,
)
SWITCHOVER = Operation("POST", schema.SWITCHOVER, Level.OPERATE, _SWITCHOVER, str)
FAILOVER = Operation("POST", schema.FAILOVER, Level.OPERATE, _SWITCHOVER, str)
CANCEL_SWITCHOVER = Operation("DELETE", schema.SWITCHOVER, Level.OPERATE, NO_BODY, str)
PREWARM = Operation("POST", "/prewarm", Level.OPERATE, Prewarm, Prewarmed)
RECONNECT = Operation("POST", "/reconnect", Level.OPERATE, NO_BODY, str)
"""The leader asks a synchronous standby to connect at once, instead of after `wal_retrieve_retry_interval`."""
PROMISE = Operation("POST", schema.FAILSAFE, Level.OPERATE, _PING, str)
"""The ping of failsafe mode: a leader that cannot reach the DCS asks a member to consent that it stays the primary."""
FORGET = Operation("POST", "/forget", Level.OPERATE, Forget, str)
BEGIN_DRAIN = Operation("POST", schema.DRAIN, Level.OPERATE, BeginDrain, str, verb={"step": "begin"})
END_SESSIONS = Operation("POST", schema.DRAIN, Level.OPERATE, EndSessions, Clients, within=15, verb={"step": "sessions"})
COMPLETE_DRAIN = Operation("POST", schema.DRAIN, Level.OPERATE, NamedMember, str, verb={"step": "complete"})
END_DRAIN = Operation("POST", schema.DRAIN, Level.OPERATE, NamedMember, str, verb={"step": "end"})
LIST_TRANSACTIONS = Operation(
    "POST", schema.TRANSACTIONS, Level.OPERATE, NO_BODY, LongTransactions, within=3, is_question=True
)
NOTIFY = Operation("POST", "/notify", Level.OPERATE, NO_BODY, Notified, within=15)
# These three exist only for Patroni's clients. The agent accepts the first two without effect, and refuses the last.
CITUS = Operation("POST", "/citus", Level.OPERATE, DOCUMENT, str)
MPP = Operation("POST", "/mpp", Level.OPERATE, DOCUMENT, str)
SIGTERM = Operation("POST", "/sigterm", Level.OPERATE, NO_BODY, str)
