"""These checks report what a promotion would lose or damage, even if the standby has all WAL. They do no I/O."""

from collections.abc import Iterator

from pgctl.model.failover import hazards
from pgctl.model.failover.hazards import Hazard
from pgctl.model.values import pg_syntax
from pgctl.verdict import commits
from pgctl.verdict.finding import Finding
from pgctl.verdict.reading import Reading


def subscriptions(reading: Reading, *, synchronous: bool) -> Iterator[Finding]:
    """Reports logical subscriptions that confirm rows to their publisher before a standby has them.

    It reports them only if `synchronous` matches the cluster's mode, because the impact differs between the two. Source:
    PostgreSQL 15, CREATE SUBSCRIPTION, synchronous_commit.
    """
    leader = reading.leader_answer
    if leader is None or reading.known_cluster is None or reading.known_cluster.settings.synchronous is not synchronous:
        return
    for database, name in leader.report.async_subscriptions or ():
        sql = f"ALTER SUBSCRIPTION {pg_syntax.quoted(name)} SET (synchronous_commit = on)"
        remedy = reading.command("query", "-r", "leader", "-d", database, "-c", sql)
        if not synchronous:
            remedy = f"run `{reading.command('edit-config', '-s', 'synchronous_mode=on')}`, and then `{remedy}`"
        yield Finding(
            f'a failover can lose rows of the subscription "{name}" in the database "{database}"',
            "the subscription confirms rows to its publisher before a standby has them",
            remedy,
        )


def primary_with_only_copy(reading: Reading) -> str | None:
    """Returns the primary's name if synchronous mode is on, and it acknowledges commits that no standby has confirmed."""
    cluster = reading.cluster
    leader = reading.leader_answer
    if cluster is None or leader is None or not leader.primary or not cluster.settings.synchronous:
        return None
    # A primary that needs a standby and has none makes commits wait, so it acknowledges nothing that only it has.
    return None if commits.confirming_standbys(leader) or commits.standbys_needed(cluster, leader) else leader.name


def unlogged_tables(reading: Reading) -> Iterator[Finding]:
    leader = reading.leader_answer
    if leader is not None and (tables := leader.report.unlogged_tables):
        remedy = "run `ALTER TABLE name SET LOGGED` for each table whose rows matter"
        yield Finding("a switchover or failover empties unlogged tables", f"they include {', '.join(tables)}", remedy)


def collations(reading: Reading) -> Iterator[Finding]:
    """Reports members whose collation library has another version than the leader's, or than the remote primary's."""
    leader = reading.leader_answer
    if leader is not None and leader.report.answers_differ and reading.picture.cluster.settings.standby_cluster:
        yield Finding(
            "the cluster would give other results than the remote primary, and gets no readers",
            f"{leader.name} differs from it in a collation version or a parameter",
            f"remove the difference that `{reading.command('promote-cluster', '--dry-run')}` names",
            leader.name,
        )
    for answer in reading.answers:
        difference = hazards.collation_difference(answer, leader)
        if not difference and answer.hazard == Hazard.COLLATION:
            difference = "has found another collation version than the last leader's"
        if difference:
            remedy = (
                "install the leader's version of the C library or ICU on its host, and restart its server. To move the "
                "cluster to its version instead, switch over with --allow-hazard, and REINDEX every database before "
                "clients write"
            )
            yield Finding(f"{answer.name} may sort text differently", f"{answer.name} {difference}", remedy, answer.name)
