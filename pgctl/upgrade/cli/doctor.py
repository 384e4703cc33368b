"""The checks that this feature adds to `pgctl doctor`. Pure.

In the upgrade's plan in the DCS, `keeper` is the member that keeps the former version for a rollback, and `fault` is the
error that has ended the upgrade or made the rollback impossible.
"""

from collections.abc import Iterator

from pgctl.cli.views import cluster_view
from pgctl.model.features.upgrade import Step
from pgctl.model.overview import upgrade_status
from pgctl.model.stored.cluster import Cluster
from pgctl.verdict.checks import Check, needing_dcs
from pgctl.verdict.finding import Finding, Severity
from pgctl.verdict.reading import Reading


def broken_rollback(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports that the cluster cannot roll back, although its live upgrade was requested with that possibility."""
    plan = cluster.upgrade
    is_broken = upgrade_status.broken_rollback(cluster) or (plan.fault and plan.rollback_step != Step.FOLLOWING)
    if plan.keeper and plan.step == Step.DONE and upgrade_status.is_unreachable(reading.picture, plan.keeper):
        yield Finding(
            f"{plan.keeper} keeps PostgreSQL {plan.former} for a rollback, and is unreachable",
            "its agent gives no sign of life",
            f"start {plan.keeper} again, or give up the rollback with `{reading.command('upgrade', '--finish')}`",
            plan.keeper,
        )
    elif is_broken and (problem := cluster_view.rollback_state(reading.picture)):
        yield Finding(
            problem, "the DCS has this in its record of the upgrade", reading.command("upgrade", "--finish"), plan.keeper
        )


def unfinished_upgrade(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports an upgrade that has not ended, or whose new primary is lost."""
    plan = cluster.upgrade
    note = upgrade_status.note(cluster)
    if note is None:
        return
    if upgrade_status.lost_primary_advice(cluster) is not None:
        remedy = f"start {plan.new_primary} again, or roll back with `{reading.command('upgrade', '--back')}`"
        yield Finding(f"the primary with PostgreSQL {plan.to} is lost", note, remedy, plan.new_primary, Severity.ERROR)
    else:
        cancel = f", or cancel it with `{reading.command('upgrade', '--cancel')}`" if plan.revocable else ""
        remedy = f"wait until it has ended{cancel}"
        yield Finding(f"the change to PostgreSQL {plan.to} has not ended", note, remedy)


CHECKS = (
    Check(
        "upgrade",
        Severity.WARNING,
        "Fewer members can take over meanwhile.",
        needing_dcs(unfinished_upgrade),
        after="open-api",
    ),
    Check(
        "way-back",
        Severity.WARNING,
        "The cluster cannot roll back to its former major version.",
        needing_dcs(broken_rollback),
        after="open-api",
    ),
)
