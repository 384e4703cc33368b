"""This module keeps the mark by which data *yield* to other data of their cluster, of another major version. It does no I/O.

The mark lies in the data directory, and names the system identifier of the other data (`ServerState.yields_to`). Marked data
count as foreign, whatever the DCS says and even if it cannot be read. So no rule of the core starts them, records them as
the cluster's, or lets their member acquire the leader lock. Only the rules of upgrades run a server on them, for reading.

Invariant. Data accept no write from the moment at which a handover from them can reach the DCS, until the DCS shows that
they are the cluster's and that no such handover can arrive any more.

Proof. The leader marks its data before it sends the handover, which is a conditional write of the plan. The mark is removed
in two cases. Either the DCS has failed the only such write that was sent, or a reading shows that the plan has moved on
without it, so that the DCS refuses it. Every other member marks its data in the first cycle that reads of its replacement.

The premises are these:

* The file is on disk before the handover is sent. The write is synced, and the cycle ends if it fails.
* The data directory keeps the file, and the DCS does not go back to a state from the middle of the upgrade. No agent can
  know otherwise, so `docs/reference/data-safety.md` names both.
"""

from collections.abc import Sequence

from pgctl.ha.types.effects import Answer, EffectOutcome, MarkData, Request, WriteUpgrade
from pgctl.ha.types.view import ReadView, View, was_read
from pgctl.model.features.upgrade import LIVE, Step
from pgctl.model.stored import membership


def is_handover_in_doubt(view: ReadView) -> bool:
    """Returns whether this member has marked its data for a handover that the DCS does not show, and would still accept."""
    upgrade = view.cluster.upgrade
    awaits_handover = upgrade.method == LIVE and upgrade.step == Step.FOLLOWING and not upgrade.fault
    return awaits_handover and upgrade.leader == view.me and view.server.yields_to == upgrade.new != ""


def due_change(view: View) -> MarkData | None:
    """Returns the effect that brings the mark up to date with this cycle's reading of the DCS, if it needs one."""
    if not was_read(view) or view.busy or not view.server.system_identifier:
        return None
    wanted = _wanted_mark(view, view.server.system_identifier)
    return None if wanted == view.server.yields_to else MarkData(wanted)


def _wanted_mark(view: ReadView, own_identifier: str) -> str:
    upgrade = view.cluster.upgrade
    present_mark = view.server.yields_to
    cluster_identifier = view.cluster.known_identifier
    if cluster_identifier is None or upgrade.awaits_commit(own_identifier) or is_handover_in_doubt(view):
        return present_mark
    if cluster_identifier != own_identifier:
        is_of_upgrade = cluster_identifier in (upgrade.old, upgrade.new)
        is_replaced = is_of_upgrade and upgrade.is_own_data(own_identifier, view.server.upgraded_from)
        return cluster_identifier if is_replaced else present_mark
    # The identifier alone is no evidence, because a DCS that was restored from before the upgrade shows it too.
    plan_explains = upgrade.old == own_identifier or (upgrade.new == own_identifier and upgrade.old == present_mark)
    another_serves_same_data = view.another_leads and membership.is_leading(view.cluster.leader_member)
    return "" if plan_explains or another_serves_same_data else present_mark


def undo(attempted: Sequence[Request[Answer]], answer: Answer) -> MarkData | None:
    """Returns the removal of a mark that was made for a handover, if the DCS will never apply that.

    `answer` is that to the last of the `attempted` effects. A repeated handover makes no mark, so it removes none either.
    """
    has_failed_for_good = answer.outcome is EffectOutcome.REJECTED or not answer.may_arrive_later
    match attempted[-2:]:
        case [MarkData(), WriteUpgrade()] if has_failed_for_good:
            return MarkData("")
    return None
