"""This module declares the REST operations that a pair of clusters adds to the agent.

`REPORT` is sent by other agents, and the rest by the command line. `pgctl.pair.agent.extension` lists their handlers.
"""

from typing import Annotated, NamedTuple

from pgctl.model.reports import partner
from pgctl.model.settings import pair_setting
from pgctl.model.settings.pair_setting import Pair
from pgctl.model.values.json_codec import Form
from pgctl.pair.readiness import Examination
from pgctl.rest import schema
from pgctl.rest.operation import NO_BODY, A, Level, Operation, Q


class Admit(NamedTuple):
    """A new standby cluster asks the primary cluster to become its partner.

    `pair` has the pair's id, and the new cluster's name and members. `network` is the network of its site.
    """

    pair: Annotated[Pair, Form(pair_setting.read, pair_setting.to_mapping)]
    network: str | None = None


class Switch(NamedTuple):
    """This requests a planned switch. With `allow_hazard`, even a leader that would be a bad primary is promoted."""

    allow_hazard: bool = False


class Promote(NamedTuple):
    """This requests an emergency promotion. It is refused if the cluster is no longer in the `term` that the sender read."""

    term: int | None = None


class PromoteUnpaired(NamedTuple):
    """This requests the promotion of a standby cluster without a partner, unless its remote primary forbids that."""

    expects_all_wal: bool = False
    """The user was told that the remote primary has stopped, and that all its WAL is here. That must still be known."""


class NewTerm(NamedTuple):
    """This is the answer to a request for a change of roles. `term` is the number of the term that it begins."""

    term: int
    requests: int | None = None
    """For a planned switch, the serial number of this request (see `Pair.requests`)."""


class Superuser(NamedTuple):
    """This answer says whether the agent has changed the superuser's password."""

    changed: bool


def _action(
    name: str, request: type[Q] | Form[Q], answer: type[A] | Form[A], *, is_question: bool = False
) -> Operation[Q, A]:
    """Returns an operation on the shared path `PAIR_REQUEST`, where the field `action` tells the operations apart."""
    return Operation(
        "POST",
        schema.PAIR_REQUEST,
        Level.ADMINISTER,
        request,
        answer,
        within=60,
        verb={"action": name},
        needs_login=True,
        is_question=is_question,
    )


_REPORT_FORM = Form(partner.read_report, partner.write_report, "the body is not the report of a cluster")

REPORT = Operation("POST", schema.PAIR, Level.ADMINISTER, _REPORT_FORM, _REPORT_FORM, within=3, needs_login=True)
"""Two agents exchange reports. This needs a login, as a report can stop the primary and bring settings that run programs."""
ADMIT = _action("admit", Admit, _REPORT_FORM)
SWITCH = _action("switch", Switch, NewTerm)
PROMOTE = _action("promote", Promote, NewTerm)
WITHDRAW = _action("withdraw", NO_BODY, NewTerm)
EXAMINE = _action("examine", NO_BODY, Examination, is_question=True)
PROMOTE_UNPAIRED = _action("promote-unpaired", PromoteUnpaired, Examination)
OWN_SUPERUSER = _action("own-superuser", NO_BODY, Superuser)
