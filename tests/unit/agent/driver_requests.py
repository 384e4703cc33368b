"""An example of each request that the driver carries out."""

from dataclasses import fields
from typing import Any

from pgctl.ha.types import effects
from pgctl.ha.types.effects import RenewLease, Request
from pgctl.ha.types.jobs import Stop
from pgctl.model.event_history.events import EventHistory
from pgctl.model.features.upgrade import UpgradePlan
from pgctl.model.members.member import Member, MemberName
from pgctl.model.server.server_config import LogicalPlan, ServerConfig, SlotPlan, Upstream
from pgctl.model.server.server_state import Postmaster
from pgctl.model.stored.cluster import Revision, Status
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.failsafe import Ping, Promise
from pgctl.model.stored.sync import SyncState
from pgctl.model.wal.history import History, TimelineClaim
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant

ME = MemberName("a")


def requests() -> list[type[Request[Any]]]:
    named = vars(effects).values()
    found = [value for value in named if isinstance(value, type) and issubclass(value, Request)]
    return [each for each in found if each not in (Request, RenewLease)]


SAMPLES: dict[str, Any] = {
    "permission": None, "hurried": False, "corrects": None, "promise": Promise(Instant(0)),
    "members": (), "optional": frozenset(), "silent": frozenset(), "current": True, "are_enough": None,
    "first": frozenset(),
    "grace": 0.0, "server": None, "identifier": "", "wal_end": None,
    "upstream": Upstream("b", "192.0.2.1", 5432),
    "guard": {}, "revision": Revision(0), "status": Status(), "stored": History(), "timeline": 2, "limit": 0,
    "value": "", "document": {}, "request": FailoverRequest(), "reason": "", "member": Member(ME), "conf": ServerConfig(),
    "plan": SlotPlan(), "action": "on_start", "role": "replica", "job": Stop(), "why": "", "armed": False,
    "vouching_for": {}, "round": effects.AskMembers((), Ping("a", "", "")), "record": None, "yields_to": "",
    "sync": SyncState(), "arm": True, "writable": False, "ping": Ping("a", "", ""), "deadline": Instant(0),
    "event_history": EventHistory(), "claim": TimelineClaim(2, "a"),
    "leader": Upstream("b", "192.0.2.1", 5432), "lsn": Lsn(1), "replayed": None, "postmaster": Postmaster(99, 1.0),
}  # fmt: skip


def sample(request_type: type[Request[Any]]) -> Request[Any]:
    given = {field.name: SAMPLES[field.name] for field in fields(request_type)}
    if request_type is effects.WriteFailsafe:
        given["members"] = {}
    if request_type is effects.KeepLogicalSlots:
        given["plan"] = LogicalPlan()
    if request_type is effects.WriteUpgrade:
        given["plan"] = UpgradePlan(17)
    return request_type(**given)
