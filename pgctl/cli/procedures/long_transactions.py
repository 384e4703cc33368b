"""Names the long transactions that a command would end, such as a schema migration, in its announcement."""

from collections.abc import Iterable, Mapping, Sequence

from pgctl.cli.context import CommandContext
from pgctl.cli.procedures import member_operations
from pgctl.model.members.member import Member
from pgctl.model.overview import restarts
from pgctl.model.overview.announcement import Announcement, Cost
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.server.observations import Transaction
from pgctl.primitives.units import show_count, show_duration, show_list
from pgctl.rest import operations

_NAMED_AT_MOST = 3
_ANSWER_TIMEOUT = 3.0


def add(
    context: CommandContext,
    expected: Announcement,
    stopped: Iterable[Member | None],
    statuses: Mapping[str, PeerStatus] | None = None,
    *,
    scope: str = "",
    is_stop_later: bool = False,
) -> Announcement:
    """Returns the announcement with a warning for each of the `stopped` members whose server has long transactions.

    `statuses` are recent answers, and without them the members are asked. Only servers that serve count. A command for
    several clusters gives the `scope`, which the warnings then name. With `is_stop_later` a long preparation comes first.
    """
    members = {str(member.name): member for member in stopped if member and member.api_url}
    if statuses is None:
        statuses = {status.name: status for status in member_operations.ask_status(context, list(members.values()))}
    serving = [statuses[name] for name in members if name in statuses and restarts.is_serving(statuses[name])]
    asked = [members[status.name] for status in serving if status.report.is_from_pgctl]
    results = member_operations.send(context, asked, operations.LIST_TRANSACTIONS, None, _ANSWER_TIMEOUT) if asked else []
    of_cluster = f" of {scope}" if scope else ""
    effect = "may wait for or roll back" if is_stop_later else "rolls back"
    warnings = list(expected.warnings)
    costs = list(expected.costs)
    for result in results:
        answer = result.read(operations.LIST_TRANSACTIONS)
        server = f"{result.member}{of_cluster}"
        if answer is None:
            warnings.append(f"it is not known whether this ends long transactions on {server}: {result.text}")
        elif answer.transactions:
            warnings.append(f"this {effect} {_describe(server, answer.transactions)}")
            # Some applications always have one, so another one on the same member is no reason to ask again.
            costs.append(Cost(f"the end of long transactions on {server}"))
    loss = expected.loss
    if names := [status.name for status in serving if status.patroni]:  # no warning, which cron would mail after each run
        loss += f" Patroni does not say whether this ends long transactions on {show_list(names)}{of_cluster}."
    return expected._replace(loss=loss.lstrip(), warnings=tuple(warnings), costs=tuple(costs))


def _describe(server: str, transactions: Sequence[Transaction]) -> str:
    clauses = [
        f"{each.application or 'a client'} (pid {each.pid}, user {each.user}, database {each.database}) "
        f"{'has written, and is' if each.has_written else 'is'} open for {show_duration(each.age_s)}"
        for each in transactions[:_NAMED_AT_MOST]
    ]
    if len(transactions) > _NAMED_AT_MOST:
        clauses.append(f"and {len(transactions) - _NAMED_AT_MOST} more")
    return f"{show_count(len(transactions), 'long transaction')} on {server}: {'; '.join(clauses)}"
