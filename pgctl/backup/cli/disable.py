"""Has `pgctl backup disable`. A cluster has one or two repositories, and an `Ordinal` says which is meant."""

from collections.abc import Mapping
from functools import partial
from typing import NamedTuple

from pgctl.backup import repository
from pgctl.backup.cli import runs
from pgctl.cli import options
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import settings_operations
from pgctl.cli.output.formats import CommandOutput
from pgctl.cli.procedures import consent
from pgctl.cli.procedures.consent import Proposal
from pgctl.cli.procedures.procedure import TimeUp
from pgctl.cli.procedures.runner import Runner
from pgctl.model.features.backups import Ordinal
from pgctl.model.overview import acting_leader
from pgctl.model.overview.announcement import Announcement
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import OutcomeUnknown

_APPLIED_WITHIN = 60.0
_TITLE = "the end of the backups"


class _Plan(NamedTuple):
    cluster: Cluster
    result: str
    """What is true of the cluster afterwards, to follow its name."""
    ordinals: tuple[Ordinal, ...] = ()
    """The repositories that are given up."""


@options.command("disable")
@options.cluster
@runs.second_option("Stop using the second repository, and keep the first.")
@options.force
def disable(context: CommandContext, cluster: str | None, ordinal: Ordinal, force: bool) -> CommandOutput:
    """Stop archiving and taking backups.

    The repositories keep what they have, and the members keep their keys. The command ends when the primary's agent has
    stopped using them.
    """
    plan = consent.obtain(context, partial(_propose, context, cluster, ordinal), force=force, ask=consent.ask_with_steps)
    if plan.ordinals:
        with context.outbox.carrying_out(_TITLE):
            settings_operations.update(context, plan.cluster, partial(_without_backups, ordinal))
        if membership.is_leading(plan.cluster.leader_member):
            _await_disabled(context, plan)
    return CommandOutput((f"{plan.cluster.scope} {plan.result}",))


def _propose(context: CommandContext, name: str | None, ordinal: Ordinal) -> Proposal[_Plan]:
    cluster = context.read_cluster(name)
    # A paired standby cluster only keeps the setting for its promotion. Its primary cluster takes the backups.
    if repository.location_after_promotion(cluster.settings, ordinal):
        raise runs.not_enabled_error(cluster)
    if not repository.location_in_use(cluster.settings, ordinal):
        result = "takes no backups." if ordinal is Ordinal.FIRST else "has no second repository."
        return Proposal(Announcement("end of the backups"), _Plan(cluster, result))
    acting_leader.require_dcs(cluster)
    locations = repository.configured_locations(cluster.settings.postgresql)
    if ordinal is Ordinal.FIRST:  # disabling the first repository disables the second too
        question = f"What {cluster.scope} writes from now on could not be restored. Stop its backups?"
        result = f"takes no more backups. Those in {' and '.join(locations.values())} stay until you delete them."
        plan = _Plan(cluster, result, tuple(locations))
    else:
        question = f"What {cluster.scope} writes from now on would be in {locations[Ordinal.FIRST]} alone. Continue?"
        result = f"has no second repository any more. The backups in {locations[ordinal]} stay until you delete them."
        plan = _Plan(cluster, result, (ordinal,))
    announcement = Announcement(
        "end of the backups",
        question=question,
        premises={f"the {which} repository": location for which, location in locations.items()},
        changes=(_TITLE,),
        if_unfinished="`pgctl backup list` shows whether they are off, and `pgctl backup enable` turns them on again.",
        cluster=cluster,
    )
    return Proposal(announcement, plan)


def _without_backups(ordinal: Ordinal, cluster: Cluster) -> Mapping[str, object]:
    """Returns the cluster's settings without that repository."""
    if ordinal is Ordinal.FIRST:
        patch = repository.patch_to_disable(cluster.settings.postgresql)
    else:
        patch = {repository.SETTINGS[ordinal]: None}
    return settings_operations.with_patch(cluster, {"postgresql": patch})


def _await_disabled(context: CommandContext, plan: _Plan) -> None:
    """Waits until the leader has removed the repositories from the backups' state in the DCS. Raises OutcomeUnknown."""

    def why_in_use(cluster: Cluster) -> str | None:
        is_in_use = any(cluster.backup.of(ordinal).repository for ordinal in plan.ordinals)
        return "the leader still uses the repository" if is_in_use else None

    if isinstance(Runner(context, plan.cluster).wait_until(why_in_use, _APPLIED_WITHIN), TimeUp):
        hint = "It may be waiting for the repository. `pgctl explain --verbose` lists its tasks."
        raise OutcomeUnknown("the setting is changed, but the leader has not confirmed that", hint=hint)
