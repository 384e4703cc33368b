"""The checks that this feature adds to `pgctl doctor`. Pure."""

from collections.abc import Iterator

from pgctl.cli.views import cluster as cluster_view
from pgctl.model.cluster import Cluster
from pgctl.model.upgrade import Step
from pgctl.verdict.checks import Check, stored
from pgctl.verdict.reading import Fact, Reading, Severity


def no_rollback(cluster: Cluster, reading: Reading) -> Iterator[Fact]:
    """Reports a rollback path that was requested with a live upgrade, and does not work."""
    plan = cluster.upgrade
    if plan.fault and plan.back_step != Step.FOLLOWING and (problem := cluster_view.rollback_state(cluster)) is not None:
        yield Fact(problem, "the plan of the upgrade says so", reading.command("upgrade", "--finish"), plan.keeper)


CHECKS = (
    Check(
        "way-back",
        Severity.WARNING,
        "The cluster cannot roll back to its former major version.",
        stored(no_rollback),
        after="open-api",
    ),
)
