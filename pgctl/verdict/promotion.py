"""Checks of what a promotion would harm, although the standby has all WAL. Pure."""

from collections.abc import Iterator

from pgctl.model.failover import hazards
from pgctl.model.failover.hazards import Hazard
from pgctl.model.values import pg_syntax
from pgctl.verdict import commits
from pgctl.verdict.finding import Finding
from pgctl.verdict.reading import Reading


def subscriptions(reading: Reading, *, synchronous: bool) -> Iterator[Finding]:
    """Reports subscriptions whose publisher forgets rows that no standby has, in a cluster that is or is not `synchronous`.

    Source: PostgreSQL 15, CREATE SUBSCRIPTION, synchronous_commit.
    """
    leader = reading.answer_by_name.get(reading.last_leader)
    if leader is None or reading.known_cluster is None or reading.known_cluster.settings.synchronous is not synchronous:
        return
    for database, name in leader.report.async_subscriptions or ():
        sql = f"ALTER SUBSCRIPTION {pg_syntax.quoted(name)} SET (synchronous_commit = on)"
        cure = reading.command("query", "-r", "leader", "-d", database, "-c", sql)
        yield Finding(
            f'a failover can lose rows of the subscription "{name}" in the database "{database}"',
            "the subscription confirms rows to its publisher before a standby has them",
            cure
            if synchronous
            else f"run `{reading.command('edit-config', '-s', 'synchronous_mode=on')}`, and then `{cure}`",
        )


def primary_with_only_copy(reading: Reading) -> str | None:
    """Returns the primary's name if synchronous mode is on, and it acknowledges commits that no standby has confirmed."""
    cluster = reading.cluster
    leader = reading.answer_by_name.get(reading.last_leader)
    if cluster is None or leader is None or not leader.primary or not cluster.settings.synchronous:
        return None
    return None if commits.confirming_standbys(leader) or commits.standbys_needed(cluster, leader) else leader.name


def unlogged_tables(reading: Reading) -> Iterator[Finding]:
    leader = reading.answer_by_name.get(reading.last_leader)
    if leader is not None and (tables := leader.report.unlogged_tables):
        remedy = "run `ALTER TABLE name SET LOGGED` for each table whose rows matter"
        yield Finding("a switchover or failover empties unlogged tables", f"they include {', '.join(tables)}", remedy)


def collations(reading: Reading) -> Iterator[Finding]:
    leader = reading.answer_by_name.get(reading.last_leader)
    for answer in reading.answers:
        published = answer.hazard == Hazard.COLLATION and "has found another collation version than the last leader's"
        if differs := hazards.other_collation(answer, leader) or published:
            remedy = (
                "install the leader's version of the C library or ICU on its host, and restart its server. To move the "
                "cluster to its version instead, switch over with --allow-hazard, and REINDEX every database before "
                "clients write"
            )
            yield Finding(f"{answer.name} may sort text differently", f"{answer.name} {differs}", remedy, answer.name)
