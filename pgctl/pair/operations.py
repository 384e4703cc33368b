"""What the partner and the commands can ask an agent of a pair."""

from typing import Annotated, NamedTuple

from pgctl.model.reports import partner
from pgctl.model.settings import pair_setting
from pgctl.model.settings.pair_setting import Pair
from pgctl.model.values.json_codec import Form
from pgctl.pair.readiness import Examination
from pgctl.rest import schema
from pgctl.rest.operation import NO_BODY, A, Level, Operation, Q


class Admit(NamedTuple):
    """`network` is that of the new cluster's site."""

    pair: Annotated[Pair, Form(pair_setting.read, pair_setting.to_mapping)]
    network: str | None = None


class Switch(NamedTuple):
    allow_hazard: bool = False


class NewTerm(NamedTuple):
    """The number of the term that a request begins, and for a switch the number of that request."""

    term: int
    requests: int | None = None


class Superuser(NamedTuple):
    changed: bool


def _action(name: str, request: type[Q] | Form[Q], answer: type[A] | Form[A]) -> Operation[Q, A]:
    return Operation("POST", schema.PAIR_REQUEST, Level.ADMINISTER, request, answer, 60, {"action": name}, needs_login=True)


_REPORT = Form(partner.read_report, partner.write_report, "the body is not the report of a cluster")

REPORT = Operation("POST", schema.PAIR, Level.ADMINISTER, _REPORT, _REPORT, 3, needs_login=True)
"""A report can stop the primary, and brings settings that run programs."""
ADMIT = _action("admit", Admit, _REPORT)
SWITCH = _action("switch", Switch, NewTerm)
PROMOTE = _action("promote", NO_BODY, NewTerm)
WITHDRAW = _action("withdraw", NO_BODY, NewTerm)
EXAMINE = _action("examine", NO_BODY, Examination)
OWN_SUPERUSER = _action("own-superuser", NO_BODY, Superuser)
