"""`pgctl unpair`: end a pair."""

from pgctl.cli import options
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import member_operations, settings_operations
from pgctl.cli.output import prompt
from pgctl.model.reports.partner import Link
from pgctl.model.settings.pair_setting import Pair, Step
from pgctl.model.stored.cluster import Cluster
from pgctl.pair import readiness
from pgctl.pair.cli import roles
from pgctl.primitives.errors import RequestRefused
from pgctl.rest.operations import PATCH_SETTINGS


@options.command("unpair", formatted=False)
@options.cluster
@options.force
def unpair(context: CommandContext, cluster: str | None, force: bool) -> None:
    """Forget the cluster at the other site.

    A primary cluster drops the slot of its standby cluster, and no longer asks that before it accepts writes. It also tells
    the standby cluster, if that answers. A standby cluster stays one, without a partner. The command ends when the DCS
    has the change. The agents apply it in their next cycle.
    """
    own_cluster = context.read_cluster(cluster)
    pair = own_cluster.settings.pair
    if pair is None:
        context.print_message(f"{own_cluster.scope} has no partner.")
        return
    if pair.step is not Step.SETTLED:
        raise RequestRefused("a change of roles is under way", hint="`pgctl status` names its next step.")
    roles.warn_of_promoted_partner(context, own_cluster, pair, None)
    context.print_message(f"Nothing will keep {own_cluster.scope} and {pair.partner} from both accepting writes.")
    if pair.proxy.hosts:
        standby = pair.partner if pair.is_primary else own_cluster.scope
        context.print_message(f"The proxies of {standby} will no longer lead to the primary.")
    if not force:
        prompt.confirm(f"Forget {pair.partner}?")
    action = f"the end of the pair with {pair.partner}"
    if pair.is_primary:
        _unpair_both_clusters(context, own_cluster, pair, action)
    else:
        settings_operations.change(context, own_cluster, _patch_for_standby(own_cluster), action)
        context.print_message(
            f"{own_cluster.scope} has no partner. Run `pgctl unpair` at {pair.partner} too, unless you have."
        )


def _unpair_both_clusters(context: CommandContext, own_cluster: Cluster, pair: Pair, action: str) -> None:
    """Ends the pair in this primary cluster, and then in the standby cluster if that answers."""
    link = roles.read_link(context, own_cluster, pair)
    settings_operations.change(context, own_cluster, {"pair": None}, action)
    if not _unpair_standby_cluster(context, own_cluster, link):
        context.warn(f"{pair.partner} was not told, and reports this site as lost until you run `pgctl unpair` there")
    context.print_message(
        f"{own_cluster.scope} has no partner. To remove {pair.partner}, run `pgctl leave` on each of its hosts."
    )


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


def _unpair_standby_cluster(context: CommandContext, cluster: Cluster, link: Link | None) -> bool:
    """Asks the standby cluster to end the pair too, if it answers and has the same term. Returns whether it has done so."""
    if link is None or link.partner is None or readiness.is_broken(link) or link.partner.term != link.own.term:
        return False
    member = readiness.reporting_member(link.partner)
    result = member_operations.call(context, member, PATCH_SETTINGS, _patch_for_standby(cluster))
    return result.outcome in member_operations.SUCCESSFUL
