"""Names the long transactions that a command would end, such as a schema migration, in its announcement."""

from collections.abc import Iterable, Mapping, Sequence

from pgctl.cli.context import CommandContext
from pgctl.cli.procedures import member_operations
from pgctl.model.members.member import Member
from pgctl.model.overview import restarts
from pgctl.model.overview.announcement import Announcement, Cost
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.observations import Transaction
from pgctl.primitives.units import show_count, show_duration
from pgctl.rest import operations

_NAMED_AT_MOST = 3
_ANSWER_TIMEOUT = 3.0


def add(
    context: CommandContext, expected: Announcement, stopped: Iterable[Member | None], statuses: Mapping[str, PeerStatus]
) -> Announcement:
    """Returns the announcement with a warning for each of the `stopped` members whose server has long transactions.

    `statuses` are recent answers. Only pgctl's agents are asked, and only about servers that serve.
    """
    members = {member.name: member for member in stopped if member and _can_tell(statuses.get(member.name))}
    if not members:
        return expected
    results = member_operations.send(context, list(members.values()), operations.LIST_TRANSACTIONS, None, _ANSWER_TIMEOUT)
    warnings = list(expected.warnings)
    costs = list(expected.costs)
    for result in results:
        answer = result.read(operations.LIST_TRANSACTIONS)
        if answer is None and not result.is_unsupported:
            warnings.append(f"it is not known whether this ends long transactions on {result.member}: {result.text}")
        elif answer is not None and answer.transactions:
            warnings.append(_describe(result.member, answer.transactions))
            # Some applications always have one, so another one on the same member is no reason to ask again.
            costs.append(Cost(f"the end of long transactions on {result.member}"))
    return expected._replace(warnings=tuple(warnings), costs=tuple(costs))


def _can_tell(status: PeerStatus | None) -> bool:
    return status is not None and restarts.is_serving(status) and status.report.is_from_pgctl


def _describe(member: str, transactions: Sequence[Transaction]) -> str:
    clauses = [
        f"{each.application or 'a client'} (pid {each.pid}, user {each.user}, database {each.database}) "
        f"{'has written, and is' if each.has_written else 'is'} open for {show_duration(each.age_s)}"
        for each in transactions[:_NAMED_AT_MOST]
    ]
    if len(transactions) > _NAMED_AT_MOST:
        clauses.append(f"and {len(transactions) - _NAMED_AT_MOST} more")
    return f"this rolls back {show_count(len(transactions), 'long transaction')} on {member}: {'; '.join(clauses)}"
