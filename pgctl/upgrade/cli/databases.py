"""These checks find what in the databases stands in the way of a major upgrade, and write the SQL that fixes it.

Each check yields its findings from a `Reading`, and does no I/O. `checks` lists them with their ids and severities. A
`Finding` takes the problem, the evidence for it, and the fix.

`database.rows(name)` is the result of the query of that name in `catalogs.QUERIES`. Each row is an object and a detail.
"""

import re
from collections.abc import Iterator, Sized
from typing import NamedTuple

from pgctl.model.values.pg_syntax import quoted
from pgctl.primitives.units import show_bytes, show_count
from pgctl.upgrade.cli.reading import Database, Reading, Row
from pgctl.upgrade.objects import KEEPS_REPLICATION_SINCE, OBJECT_KINDS, PRIMARY_KEY_DETAIL, Fix, ObjectKind, show_names
from pgctl.verdict.finding import Finding

_CHECKS_GENERATED_SINCE = 18
"""The first version that refuses UPDATE and DELETE where generated columns are part of the identity."""
_NEW_KEY = "ADD pgctl_key bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY"
_BRIEF_LOCKS = "SET lock_timeout = '2s';"
"""The script waits only briefly for a lock, because clients queue behind an ALTER TABLE that waits for one.

Autovacuum gives up its lock only after `deadlock_timeout`, which is one second by default.
"""


def _has_or_have(subjects: Sized) -> str:
    return "has" if len(subjects) == 1 else "have"


class _TablesWithoutIdentity(NamedTuple):
    """These are the tables of a database without a usable replica identity. Each group maps a table to a detail."""

    incomparable: dict[str, str]
    """These need a key, because the columns in the detail have no equality operator."""
    comparable: dict[str, str]
    """For these REPLICA IDENTITY FULL is enough."""
    generated: dict[str, str]
    """These need a key, because they have generated columns."""

    @property
    def needing_key(self) -> dict[str, str]:
        return self.incomparable | self.generated


def _tables_without_identity(reading: Reading, database: Database) -> _TablesWithoutIdentity:
    incomparable = dict(database.rows("incomparable"))
    generated = dict(database.rows("generated")) if reading.to >= _CHECKS_GENERATED_SINCE else {}
    without_identity = [row.name for row in database.rows("replica-identity")]
    return _TablesWithoutIdentity(
        incomparable=incomparable,
        comparable={name: "" for name in without_identity if name not in incomparable and name not in generated},
        generated={name: detail for name, detail in generated.items() if name not in incomparable},
    )


def _full_identity_fixes(reading: Reading, database: Database) -> Iterator[Fix]:
    for name in _tables_without_identity(reading, database).comparable:
        yield Fix(f"ALTER TABLE {name} REPLICA IDENTITY FULL")


def _primary_key_fixes(reading: Reading, database: Database) -> Iterator[Fix]:
    """Yields statements that make a primary key the replica identity, and that add one where there is none."""
    tables = _tables_without_identity(reading, database)
    inheritance_roots = dict(database.rows("inheriting"))
    for name, detail in tables.needing_key.items():
        if detail == PRIMARY_KEY_DETAIL:
            yield Fix(f"ALTER TABLE {name} REPLICA IDENTITY DEFAULT")
        elif name in inheritance_roots:
            # In an inheritance tree the column is added to the root, and the key to the table itself.
            add_key = f"ALTER TABLE {name} ADD PRIMARY KEY (pgctl_key), REPLICA IDENTITY DEFAULT"
            yield _fix_that_adds_column(
                inheritance_roots[name], f"{_add_column_statement(inheritance_roots[name])}; {add_key}"
            )
        else:
            yield _fix_that_adds_column(name, f"ALTER TABLE {name} {_NEW_KEY}, REPLICA IDENTITY DEFAULT")


def _unique_key_fixes(_: Reading, database: Database) -> Iterator[Fix]:
    """Yields statements that add a unique key as the replica identity. The primary key stays."""
    inheritance_roots = dict(database.rows("inheriting"))
    for name, _detail in database.rows("generated-keys"):
        plain_name = re.sub(r"[^a-zA-Z0-9]+", "_", name)  # public.items becomes public_items
        index = quoted(f"{plain_name[-50:]}_pgctl_key")  # an identifier has at most 63 bytes
        root = inheritance_roots.get(name, name)
        add_key = f"ADD CONSTRAINT {index} UNIQUE (pgctl_key), REPLICA IDENTITY USING INDEX {index}"
        yield _fix_that_adds_column(root, f"{_add_column_statement(root)}; ALTER TABLE {name} {add_key}")


def _fix_that_adds_column(table: str, statement: str) -> Fix:
    consequence = "the table is locked and rewritten, and SELECT * and COPY have one more column"
    return Fix(statement, consequence=consequence, undo=f"ALTER TABLE {table} DROP IF EXISTS pgctl_key")


def _fix_command(reading: Reading, database: Database, fix: Fix) -> str:
    return reading.query_command(database.name, fix.statement) + fix.caveat()


def _add_column_statement(table: str) -> str:
    return f"ALTER TABLE {table} ADD IF NOT EXISTS pgctl_key bigserial"


def _obstacle_rows(kind: ObjectKind, reading: Reading, database: Database) -> tuple[Row, ...]:
    running_major = reading.running // 10000
    return tuple(row for row in database.rows(kind.id) if kind.is_obstacle(running_major, reading.to, row.detail))


def objects_of_kind(kind: ObjectKind, reading: Reading) -> Iterator[Finding]:
    """Yields one finding for each database that has objects of that kind."""
    for database in reading.databases:
        if rows := _obstacle_rows(kind, reading, database):
            evidence = show_names([f"{name} ({detail})" if detail else name for name, detail in rows])
            example = rows[0]
            fix = kind.fix(example.name, example.detail)
            remedy = kind.remedy.format(reading.query_command(database.name, fix.statement)) + fix.caveat()
            yield Finding(f"{database.name} has {kind.description}", evidence, remedy)


def fixes(reading: Reading, database: Database) -> tuple[Fix, ...]:
    """Returns the SQL fixes for the database's obstacles. A fix that would lose data is left out."""
    all_fixes: list[Fix] = []
    for kind in OBJECT_KINDS:
        is_reversible = bool(kind.undo)
        if is_reversible:
            all_fixes += [kind.fix(row.name, row.detail) for row in _obstacle_rows(kind, reading, database)]
    all_fixes += _full_identity_fixes(reading, database)
    all_fixes += _primary_key_fixes(reading, database)
    all_fixes += _unique_key_fixes(reading, database)
    return tuple(dict.fromkeys(all_fixes))


def fix_script(reading: Reading) -> Iterator[str]:
    """Yields the lines of a psql script with the `fixes`. A fix that the application could notice is commented out."""
    for database in reading.databases:
        if database_fixes := fixes(reading, database):
            yield from (f"\\connect {quoted(database.name)}", _BRIEF_LOCKS)
        for fix in database_fixes:
            if not fix.consequence:
                yield f"{fix.statement};"
                continue
            comment = f"Not run, because {fix.consequence}:\n  {fix.statement};\nTo undo it:\n  {fix.undo};"
            yield from ("", *(f"-- {line}" for line in comment.splitlines()))  # a name may have a line break too


def missing_replica_identity(reading: Reading) -> Iterator[Finding]:
    """Reports the tables whose rows the subscriber could not find, to apply an UPDATE or DELETE."""
    for database in reading.databases:
        tables = _tables_without_identity(reading, database)
        if comparable := tables.comparable:
            command = _fix_command(reading, database, next(_full_identity_fixes(reading, database)))
            yield Finding(
                f"{show_count(len(comparable), 'table')} of {database.name} {_has_or_have(comparable)} no replica identity",
                show_names(list(comparable)),
                f"add a primary key, or, for each: {command}",
            )
        if keyless := tables.needing_key:
            yield Finding(
                f"{show_count(len(keyless), 'table')} of {database.name} {_has_or_have(keyless)} to be identified by a key",
                show_names([f"{name} ({detail or 'generated columns'})" for name, detail in keyless.items()]),
                "for each, with a key that is not deferrable: "
                + _fix_command(reading, database, next(_primary_key_fixes(reading, database))),
            )


def generated_keys(reading: Reading) -> Iterator[Finding]:
    for database in reading.databases:
        if tables := database.rows("generated-keys"):
            yield Finding(
                f"{database.name} has tables with generated columns in their keys",
                show_names([f"{name} ({columns})" for name, columns in tables]),
                f"for each, another key: {_fix_command(reading, database, next(_unique_key_fixes(reading, database)))}",
            )


def low_limits(reading: Reading) -> Iterator[Finding]:
    """Reports limits, such as max_wal_senders, that are too low for one subscription per database.

    It checks only the leader's server, because the subscriber has the same parameters.
    """
    # Each database with data gets a subscription, and there is always at least one.
    databases_with_data = [database for database in reading.databases if database.rows("followed")]
    subscriptions = max(1, len(databases_with_data))
    shortages = []
    arguments = []
    for name, (value, in_use) in reading.limits.items():
        needed = in_use + subscriptions
        if value < needed:
            shortages.append(f"{name} is {value}, and {needed} are needed")
            arguments += ["-p", f"{name}={needed}"]
    if shortages:
        yield Finding(
            f"{show_count(subscriptions, 'database')} cannot be followed at the same time",
            ", ".join(shortages),
            f"{reading.command('edit-config', *arguments)}, then {reading.command('restart', '--pending')}",
        )


def changed_collations(reading: Reading) -> Iterator[Finding]:
    """Reports collations whose version has changed since the database's indexes were built."""
    for database in reading.databases:
        default_collation = database.rows("database-collation")
        other_collations = database.rows("collations")
        if not default_collation and not other_collations:
            continue
        name = quoted(database.name)
        refresh_statements = []
        if default_collation:
            refresh_statements.append(f"ALTER DATABASE {name} REFRESH COLLATION VERSION")
        if other_collations:
            refresh_statements.append(f"ALTER COLLATION {other_collations[0].name} REFRESH VERSION")
        reindex = reading.query_command(database.name, f"REINDEX DATABASE {name}")
        yield Finding(
            f"text in {database.name} sorts differently than when its indexes were built",
            show_names([f"{row.name}: {row.detail}" for row in (*default_collation, *other_collations)]),
            f"{reindex}, then {' and, for each, '.join(refresh_statements)}",
        )


def outdated_indexes(reading: Reading) -> Iterator[Finding]:
    """Reports the indexes whose keys the new version computes differently, with what their rebuild has to read."""
    for database in reading.databases:
        if rows := database.rows("outdated-indexes"):
            size = show_bytes(sum(int(row.detail or 0) for row in rows))
            yield Finding(
                f"{database.name} has indexes that PostgreSQL {reading.to} must rebuild, by reading about {size}",
                show_names([row.name for row in rows]),
                "the upgrade runs REINDEX once the new version serves; a live upgrade does that before",
            )


def outdated_values(reading: Reading) -> Iterator[Finding]:
    for database in reading.databases:
        if rows := database.rows("outdated-values"):
            yield Finding(
                f"{database.name} has stored values that PostgreSQL {reading.to} computes differently",
                show_names([row.name for row in rows]),
                "afterwards compute them again: by an UPDATE of all rows, or by REFRESH for a materialized view",
            )


def diverging_values(reading: Reading) -> Iterator[Finding]:
    """Reports the generated columns that may fail the comparison of rows. Only the values written meanwhile decide that."""
    for database in reading.databases:
        if rows := database.rows("diverging-values"):
            yield Finding(
                f"{database.name} has generated columns that may get other values in PostgreSQL {reading.to}",
                show_names([row.name for row in rows]),
                "upgrade with --in-place, or do not insert or update rows of these tables during the upgrade",
            )


def dropped_slots(reading: Reading) -> Iterator[Finding]:
    """Reports logical slots that pg_upgrade would carry over, and that the agents would then drop."""
    if reading.running // 10000 < KEEPS_REPLICATION_SINCE:
        return
    for database in reading.databases:
        for slot in database.rows("logical-slot"):
            if slot.name in reading.kept_slots:
                continue
            # The detail begins with the plugin, as in "pgoutput, in use".
            plugin, _, _ = slot.detail.partition(",")
            properties = {"type": "logical", "database": database.name, "plugin": plugin}
            arguments = []
            for key, value in properties.items():
                arguments += ["-s", f"slots.{slot.name}.{key}={value}"]
            problem = f"the logical slot {slot.name} is in no setting"
            yield Finding(problem, f"{slot.detail}, in {database.name}", reading.command("edit-config", *arguments))


def external_physical_slots(reading: Reading) -> Iterator[Finding]:
    if reading.external_slots:
        remedy = "these programs must begin again afterwards; a WAL backup needs a new base backup"
        yield Finding(
            f"programs other than members receive WAL through {show_count(len(reading.external_slots), 'slot')}",
            show_names(reading.external_slots),
            remedy,
        )


def unread_databases(reading: Reading) -> Iterator[Finding]:
    for database in reading.databases:
        if database.problem:
            yield Finding(f"{database.name} was not checked", database.problem, "log in as a superuser: -U, PGPASSFILE")


def closed_databases(reading: Reading) -> Iterator[Finding]:
    if reading.closed_databases:
        sql = f"ALTER DATABASE {quoted(reading.closed_databases[0])} ALLOW_CONNECTIONS true"
        yield Finding(
            "there are databases that accept no connections",
            show_names(reading.closed_databases),
            reading.query_command("postgres", sql),
        )


def low_wal_level(reading: Reading) -> Iterator[Finding]:
    if reading.wal_level != "logical":
        change = reading.command("edit-config", "-p", "wal_level=logical")
        yield Finding(
            "the WAL lacks what logical replication needs",
            f"wal_level is {reading.wal_level}",
            f"{change}, then {reading.command('restart', '--pending')}",
        )
