"""`pgctl unpair`: end a pair, at this site."""

from pgctl.cli import options
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import settings as settings_operations
from pgctl.cli.output import prompt
from pgctl.model.values.pair import Step
from pgctl.primitives.errors import RequestRefused


@options.command("unpair", formatted=False)
@options.cluster
@options.force
def unpair(context: CommandContext, cluster: str | None, force: bool) -> None:
    """Forget the cluster at the other site.

    A primary cluster drops the slot of its standby cluster, and no longer asks that before it accepts writes. A standby
    cluster stays one, without a partner. The other site is not changed.
    """
    found = context.read_cluster(cluster)
    pair = found.settings.pair
    if pair is None:
        context.print_message(f"{found.scope} has no partner.")
        return
    if pair.step is not Step.SETTLED:
        raise RequestRefused("a change of roles is under way", hint="`pgctl status` names its next step.")
    context.print_message(f"Nothing will keep {found.scope} and {pair.partner} from both accepting writes.")
    if not force:
        prompt.confirm(f"Forget {pair.partner}?")
    settings_operations.change(context, found, {"pair": None}, f"the end of the pair with {pair.partner}")
    context.print_message(f"{found.scope} has no partner. To remove {pair.partner}, run `pgctl leave` on each of its hosts.")
