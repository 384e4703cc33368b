"""Checks of what a promotion would harm, although the standby has all WAL. Pure."""

from collections.abc import Iterator

from pgctl.model import hazards, inspection
from pgctl.model.values import sql_names
from pgctl.verdict.reading import Fact, Reading


def subscriptions(reading: Reading, *, synchronous: bool) -> Iterator[Fact]:
    """Reports subscriptions whose publisher forgets rows that no standby has, in a cluster that is or is not `synchronous`.

    Source: PostgreSQL 15, CREATE SUBSCRIPTION, synchronous_commit.
    """
    leader = reading.by_name.get(reading.last_leader)
    if leader is None or reading.known is None or reading.known.settings.synchronous is not synchronous:
        return
    for database, name in inspection.of(leader).subscriptions:
        sql = f"ALTER SUBSCRIPTION {sql_names.quoted(name)} SET (synchronous_commit = on)"
        cure = reading.command("query", "-r", "leader", "-d", database, "-c", sql)
        yield Fact(
            f'a failover can lose rows of the subscription "{name}" in the database "{database}"',
            "it does not wait for a standby before it confirms them to its publisher",
            cure if synchronous else f"{reading.command('edit-config', '-s', 'synchronous_mode=on')}; then: {cure}",
        )


def collations(reading: Reading) -> Iterator[Fact]:
    leader = reading.by_name.get(reading.last_leader)
    for answer in reading.answers:
        if differs := hazards.other_collation(answer, leader):
            remedy = (
                "give its host the leader's version of the C library or ICU, and restart its server. Or, to move to its "
                "version: switch over, then REINDEX every database before clients write"
            )
            yield Fact(f"{answer.name} may sort text differently", f"{answer.name} {differs}", remedy, answer.name)
