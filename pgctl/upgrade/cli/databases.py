"""Checks of what is in the databases. Pure."""

import re
from collections.abc import Iterator, Sized

from pgctl.model.values.pg_syntax import quoted
from pgctl.primitives.units import show_count
from pgctl.upgrade.cli.reading import Database, Reading, Row
from pgctl.upgrade.objects import KEEPS_REPLICATION_SINCE, OBJECT_KINDS, PRIMARY_KEY_DETAIL, Fix, ObjectKind, show_names
from pgctl.verdict.finding import Finding

_CHECKS_GENERATED_SINCE = 18
"""The first version that refuses UPDATE and DELETE where generated columns are part of the identity."""
_NEW_KEY = "ADD pgctl_key bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY"
_BRIEF_LOCKS = "SET lock_timeout = '1s';"
"""Clients queue behind an ALTER TABLE that waits for its lock."""


def _has_or_have(found: Sized) -> str:
    return "has" if len(found) == 1 else "have"


def _tables_without_identity(reading: Reading, database: Database) -> tuple[dict[str, str], dict[str, str], dict[str, str]]:
    """Returns the tables without a usable replica identity in three groups, each as a mapping of name to detail.

    The first need a key, the second can use REPLICA IDENTITY FULL, and the third have generated columns.
    """
    keyless = dict(database.rows("incomparable"))
    generated = dict(database.rows("generated")) if reading.to >= _CHECKS_GENERATED_SINCE else {}
    plain = {name: "" for name, _ in database.rows("replica-identity") if name not in keyless and name not in generated}
    return keyless, plain, {name: detail for name, detail in generated.items() if name not in keyless}


def _full_identity_fixes(reading: Reading, database: Database) -> Iterator[Fix]:
    for name in _tables_without_identity(reading, database)[1]:
        yield Fix(f"ALTER TABLE {name} REPLICA IDENTITY FULL")


def _primary_key_fixes(reading: Reading, database: Database) -> Iterator[Fix]:
    keyless, _, generated = _tables_without_identity(reading, database)
    origins = dict(database.rows("inheriting"))
    for name, detail in (keyless | generated).items():
        if detail == PRIMARY_KEY_DETAIL:
            yield Fix(f"ALTER TABLE {name} REPLICA IDENTITY DEFAULT")
        elif name in origins:
            key = f"ALTER TABLE {name} ADD PRIMARY KEY (pgctl_key), REPLICA IDENTITY DEFAULT"
            yield _fix_that_adds_column(origins[name], f"{_add_column_statement(origins[name])}; {key}")
        else:
            yield _fix_that_adds_column(name, f"ALTER TABLE {name} {_NEW_KEY}, REPLICA IDENTITY DEFAULT")


def _unique_key_fixes(_: Reading, database: Database) -> Iterator[Fix]:
    """Yields statements that add a unique key as the replica identity. The primary key stays."""
    origins = dict(database.rows("inheriting"))
    for name, _detail in database.rows("generated-keys"):
        index = quoted(f"{re.sub(r'[^a-zA-Z0-9]+', '_', name)[-50:]}_pgctl_key")
        origin = origins.get(name, name)
        key = f"ADD CONSTRAINT {index} UNIQUE (pgctl_key), REPLICA IDENTITY USING INDEX {index}"
        yield _fix_that_adds_column(origin, f"{_add_column_statement(origin)}; ALTER TABLE {name} {key}")


def _fix_that_adds_column(table: str, statement: str) -> Fix:
    consequence = "the table is locked and rewritten, and SELECT * and COPY have one more column"
    return Fix(statement, consequence, f"ALTER TABLE {table} DROP IF EXISTS pgctl_key")


def _fix_command(reading: Reading, database: Database, fix: Fix) -> str:
    return reading.query_command(database.name, fix.statement) + fix.caveat()


def _add_column_statement(origin: str) -> str:
    return f"ALTER TABLE {origin} ADD IF NOT EXISTS pgctl_key bigserial"


def _obstacle_rows(kind: ObjectKind, reading: Reading, database: Database) -> tuple[Row, ...]:
    running = reading.running // 10000
    return tuple(row for row in database.rows(kind.id) if kind.is_obstacle(running, reading.to, row.detail))


def objects_of_kind(kind: ObjectKind, reading: Reading) -> Iterator[Finding]:
    """One finding for each database that has objects of that kind."""
    for database in reading.databases:
        if rows := _obstacle_rows(kind, reading, database):
            evidence = show_names([f"{name} ({detail})" if detail else name for name, detail in rows])
            fix = kind.fix(*rows[0])
            remedy = kind.remedy.format(reading.query_command(database.name, fix.statement)) + fix.caveat()
            yield Finding(f"{database.name} has {kind.description}", evidence, remedy)


def fixes(reading: Reading, database: Database) -> tuple[Fix, ...]:
    """The fixes for all obstacles that one statement per object removes without a loss."""
    found = [kind.fix(*row) for kind in OBJECT_KINDS if kind.undo for row in _obstacle_rows(kind, reading, database)]
    found += [
        fix for each in (_full_identity_fixes, _primary_key_fixes, _unique_key_fixes) for fix in each(reading, database)
    ]
    return tuple(dict.fromkeys(found))


def fix_script(reading: Reading) -> Iterator[str]:
    """Yields a psql script with those fixes. It runs only the ones that the application cannot notice."""
    for database in reading.databases:
        if found := fixes(reading, database):
            yield from (f"\\connect {quoted(database.name)}", _BRIEF_LOCKS)
        for fix in found:
            if not fix.consequence:
                yield f"{fix.statement};"
                continue
            comment = f"Not run, because {fix.consequence}:\n  {fix.statement};\nTo undo it:\n  {fix.undo};"
            yield from ("", *(f"-- {line}" for line in comment.splitlines()))  # a name may have a line break too


def missing_replica_identity(reading: Reading) -> Iterator[Finding]:
    for database in reading.databases:
        keyless, plain, generated = _tables_without_identity(reading, database)
        if plain:
            command = _fix_command(reading, database, next(_full_identity_fixes(reading, database)))
            yield Finding(
                f"{show_count(len(plain), 'table')} of {database.name} {_has_or_have(plain)} no replica identity",
                show_names(list(plain)),
                f"add a primary key, or, for each: {command}",
            )
        if needing := keyless | generated:
            yield Finding(
                f"{show_count(len(needing), 'table')} of {database.name} {_has_or_have(needing)} to be identified by a key",
                show_names([f"{name} ({detail or 'generated columns'})" for name, detail in needing.items()]),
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
    """Reports limits that are too low. It checks one server, because the other has the same parameters."""
    needed = max(1, sum(bool(each.rows("followed")) for each in reading.databases))
    too_low = {name: taken + needed for name, (value, taken) in reading.limits.items() if value < taken + needed}
    if too_low:
        words = [word for name, value in too_low.items() for word in ("-p", f"{name}={value}")]
        yield Finding(
            f"{show_count(needed, 'database')} cannot be followed at the same time",
            ", ".join(f"{name} is {reading.limits[name][0]}, and {value} are needed" for name, value in too_low.items()),
            f"{reading.command('edit-config', *words)}, then {reading.command('restart', '--pending')}",
        )


def changed_collations(reading: Reading) -> Iterator[Finding]:
    for database in reading.databases:
        own = database.rows("database-collation")
        others = database.rows("collations")
        name = quoted(database.name)
        if not own and not others:
            continue
        refresh = [f"ALTER DATABASE {name} REFRESH COLLATION VERSION"] if own else []
        refresh += [f"ALTER COLLATION {others[0].name} REFRESH VERSION"] if others else []
        yield Finding(
            f"text in {database.name} sorts differently than when its indexes were built",
            show_names([f"{each.name}: {each.detail}" for each in (*own, *others)]),
            f"{reading.query_command(database.name, f'REINDEX DATABASE {name}')}, then {' and, for each, '.join(refresh)}",
        )


def dropped_slots(reading: Reading) -> Iterator[Finding]:
    """Reports logical slots that pg_upgrade would carry over, and that the agents would then drop."""
    for database in reading.databases if reading.running // 10000 >= KEEPS_REPLICATION_SINCE else ():
        for slot in database.rows("logical-slot"):
            if slot.name not in reading.kept_slots:
                kind = {"type": "logical", "database": database.name, "plugin": slot.detail.partition(",")[0]}
                words = [word for key, value in kind.items() for word in ("-s", f"slots.{slot.name}.{key}={value}")]
                problem = f"the logical slot {slot.name} is in no setting"
                yield Finding(problem, f"{slot.detail}, in {database.name}", reading.command("edit-config", *words))


def external_physical_slots(reading: Reading) -> Iterator[Finding]:
    if reading.external_slots:
        remedy = "these programs must begin again afterwards; a WAL backup needs a new base backup"
        yield Finding(
            f"programs other than members receive WAL through {show_count(len(reading.external_slots), 'slot')}",
            show_names(reading.external_slots),
            remedy,
        )


def unread_databases(reading: Reading) -> Iterator[Finding]:
    for each in reading.databases:
        if each.problem:
            yield Finding(f"{each.name} was not checked", each.problem, "log in as a superuser: -U, PGPASSFILE")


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
