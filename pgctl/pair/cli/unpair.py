"""`pgctl unpair`: end a pair."""

from functools import partial

from pgctl.cli import options
from pgctl.cli.changes.record import SUCCESSFUL, Change, Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import settings_operations
from pgctl.cli.procedures import consent, member_operations
from pgctl.cli.procedures.consent import Proposal
from pgctl.model.members.member import Member
from pgctl.model.overview import acting_leader
from pgctl.model.overview.announcement import Announcement, Cost
from pgctl.model.settings.pair_setting import Pair, Step
from pgctl.model.stored.cluster import Cluster
from pgctl.pair import readiness
from pgctl.pair.cli import roles
from pgctl.primitives.errors import OutcomeUnknown, RequestRefused
from pgctl.rest.operations import PATCH_SETTINGS


@options.command("unpair")
@options.cluster
@options.force
def unpair(context: CommandContext, cluster: str | None, force: bool) -> None:
    """Forget the other cluster of a pair.

    A primary cluster drops the slot of its standby cluster, and no longer asks that before it accepts writes. It also tells
    the standby cluster, if that answers. A standby cluster stays one, without a partner. The command ends when the DCS
    has the change. The agents apply it in their next cycle.
    """
    own_cluster, partner_leader = consent.obtain_aloud(context, partial(_propose, context, cluster), force=force)
    scope = own_cluster.scope
    pair = own_cluster.settings.pair
    if pair is None:
        context.print_message(f"{scope} has no partner.")
    elif pair.is_primary:
        settings_operations.change(context, own_cluster, {"pair": None}, _title(scope))
        if partner_leader is None or not _unpair_standby_cluster(context, own_cluster, pair, partner_leader):
            context.warn(f"{pair.partner} was not told, and reports {scope} as lost until you run `pgctl unpair` there")
        context.print_message(f"{scope} has no partner. To remove {pair.partner}, run `pgctl leave` on each of its hosts.")
    else:
        settings_operations.change(context, own_cluster, _patch_for_standby(own_cluster), _title(scope))
        context.print_message(f"{scope} has no partner. Run `pgctl unpair` at {pair.partner} too, unless you have.")


def _title(scope: str) -> str:
    return f"the end of the pair in {scope}"


def _propose(context: CommandContext, name: str | None) -> Proposal[tuple[Cluster, Member | None]]:
    """Reads the cluster, and proposes it with the member of the standby cluster that is told too, if there is one."""
    cluster = context.read_cluster(name)
    pair = cluster.settings.pair
    if pair is None:
        return Proposal(Announcement("end of the pair"), (cluster, None))
    acting_leader.require_dcs(cluster)
    if pair.step is not Step.SETTLED:
        raise RequestRefused("a change of roles is under way", hint="`pgctl status` names its next step.")
    steps = [f"Nothing will keep {cluster.scope} and {pair.partner} from both accepting writes."]
    if pair.proxy.hosts:
        steps.append(
            f"The proxies of {pair.partner if pair.is_primary else cluster.scope} will no longer lead to the primary."
        )
    partner_leader = _find_standby_leader(context, cluster, pair) if pair.is_primary else None
    warnings = roles.promoted_partner_warnings(cluster, pair, None)
    announcement = Announcement(
        "end of the pair",
        tuple(steps),
        question=f"Forget {pair.partner}?",
        warnings=warnings,
        premises=roles.role_premises(cluster, pair),
        costs=(Cost(f"a lasting split brain with {pair.partner}"),) if warnings else (),
        changes=(_title(cluster.scope), _title(pair.partner)) if partner_leader else (_title(cluster.scope),),
        if_unfinished="Run `pgctl unpair` in each cluster whose `pgctl status` still shows a partner.",
        cluster=cluster,
    )
    return Proposal(announcement, (cluster, partner_leader))


def _patch_for_standby(cluster: Cluster) -> dict[str, object]:
    """Returns the patch of `/config` that ends the pair in the standby cluster.

    It also removes the heartbeat that was copied from the primary cluster. A standby cluster without a partner would begin
    to send it.
    """
    notify = cluster.settings.notify
    if notify is None or not notify.heartbeat:
        return {"pair": None}
    if notify.url or notify.command:
        return {"pair": None, "notify": {"heartbeat": None}}
    return {"pair": None, "notify": None}


def _find_standby_leader(context: CommandContext, cluster: Cluster, pair: Pair) -> Member | None:
    """Returns the member that reports for the standby cluster, if that answers and has the same term."""
    link = roles.read_link(context, cluster, pair)
    if link is None or link.partner is None or readiness.is_broken(link) or link.partner.term != link.own.term:
        return None
    return readiness.reporting_member(link.partner)


def _unpair_standby_cluster(context: CommandContext, cluster: Cluster, pair: Pair, member: Member) -> bool:
    """Asks the standby cluster to end the pair too, and returns whether it has done so. Raises OutcomeUnknown."""
    with context.outbox.requesting(Change(_title(pair.partner))):
        result = member_operations.call(context, member, PATCH_SETTINGS, _patch_for_standby(cluster))
    if result.outcome is Outcome.UNKNOWN:
        raise OutcomeUnknown(f"{member.name} has not confirmed the change", detail=result.text)
    return result.outcome in SUCCESSFUL
