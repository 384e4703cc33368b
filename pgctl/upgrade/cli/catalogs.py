"""These are the queries of `pgctl upgrade --check`. They only read catalogs.

A table's *key* is the index by which a subscriber finds its rows: the primary key, or the index of REPLICA IDENTITY. The
shared fragments of SQL, such as `HAS_KEY`, call the table's row in pg_class `c`.

Source: PostgreSQL 17, pg_upgrade (check.c says in its messages what it refuses) and 29.8 Logical Replication, Restrictions.
"""

from pgctl.upgrade import changed_functions
from pgctl.upgrade.objects import (
    HAS_DATA,
    HAS_INDEX,
    HAS_KEY,
    IS_USER_RELATION,
    OBJECT_KINDS,
    PRIMARY_KEY_DETAIL,
    QUALIFIED_NAME,
    USER_TABLES,
)

_USER_COLUMNS = f"""FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid
WHERE c.relkind = 'r' AND c.relpersistence = 'p' AND {IS_USER_RELATION} AND a.attnum > 0 AND NOT a.attisdropped"""
"""A FROM clause for the columns `a` of the users' permanent tables `c`."""

_TABLES_WITHOUT_IDENTITY = f"""SELECT {QUALIFIED_NAME}, '' {USER_TABLES.format("p")}
  AND c.relreplident <> 'f' AND NOT {HAS_KEY} ORDER BY 1"""
"""Returns the tables that have neither a key nor REPLICA IDENTITY FULL."""

_INCOMPARABLE_COLUMNS = f"""WITH RECURSIVE basis AS (
  SELECT oid AS type, oid AS basis FROM pg_type
  UNION SELECT b.type, CASE t.typtype WHEN 'd' THEN t.typbasetype ELSE t.typelem END
  FROM basis b JOIN pg_type t ON t.oid = b.basis
  WHERE t.typtype = 'd' OR (t.typcategory = 'A' AND t.typelem <> 0)),
incomparable AS (
  SELECT b.type FROM basis b JOIN pg_type t ON t.oid = b.basis
  WHERE t.typtype = 'b' AND t.typcategory <> 'A' AND NOT EXISTS (
    SELECT FROM pg_opclass o JOIN pg_am m ON m.oid = o.opcmethod
    WHERE m.amname IN ('btree', 'hash') AND o.opcdefault AND (o.opcintype = t.oid OR EXISTS (
      SELECT FROM pg_cast WHERE (castsource, casttarget, castmethod, castcontext) = (t.oid, o.opcintype, 'b', 'i')))))
SELECT {QUALIFIED_NAME}, string_agg(quote_ident(attname) || ' ' || format_type(atttypid, NULL), ', ' ORDER BY attnum)
{_USER_COLUMNS} AND a.attgenerated = '' AND a.atttypid IN (SELECT type FROM incomparable)
  AND NOT {HAS_KEY} AND NOT (c.relreplident = 'f' AND {HAS_INDEX.format("indisprimary")})
GROUP BY 1 ORDER BY 1"""
"""Returns the tables that need a key, each with its columns that cannot be compared.

Without a key the subscriber finds a row by comparing all its columns. Types such as json have no equality operator, nor
have their domains and arrays. The query has three steps:

1. `basis` pairs each type with itself, and with the types that it is built on as a domain or an array.
2. `incomparable` keeps the types that are built on a base type without a default btree or hash operator class. The class
   of a type to which the base type has an implicit binary cast counts too.
3. The last SELECT lists the columns of those types. It skips tables that have a key, and those with REPLICA IDENTITY FULL
   and a primary key.
"""

_KEYLESS_WITH_GENERATED_COLUMNS = f"""SELECT DISTINCT {QUALIFIED_NAME},
  CASE WHEN {HAS_INDEX.format("indisprimary")} THEN '{PRIMARY_KEY_DETAIL}' END
{_USER_COLUMNS} AND a.attgenerated <> '' AND NOT {HAS_KEY} ORDER BY 1"""
"""Returns the tables that have generated columns and no key. The detail says if a primary key could become the key."""

_GENERATED_KEY_COLUMNS = f"""SELECT {QUALIFIED_NAME}, string_agg(quote_ident(attname), ', ' ORDER BY attnum)
{_USER_COLUMNS} AND a.attgenerated <> '' AND EXISTS (
  SELECT FROM pg_index i WHERE i.indrelid = c.oid AND a.attnum = ANY (i.indkey)
  AND CASE c.relreplident WHEN 'i' THEN i.indisreplident ELSE i.indisprimary END)
GROUP BY 1 ORDER BY 1"""
"""Returns the tables whose key has generated columns. Those are not sent, so the key finds no row on the subscriber."""

_INHERITANCE_ROOTS = """WITH RECURSIVE above AS (
  SELECT c.oid AS member, c.oid AS top FROM pg_class c
  WHERE c.relkind = 'r' AND EXISTS (SELECT FROM pg_inherits WHERE c.oid IN (inhrelid, inhparent))
  UNION SELECT member, inhparent FROM above JOIN pg_inherits ON inhrelid = top)
SELECT member::regclass::text, min(top::regclass::text) FROM above
WHERE top NOT IN (SELECT inhrelid FROM pg_inherits) GROUP BY 1 ORDER BY 1"""
"""Returns each table of an inheritance tree, with the root of that tree, to which a new column for a key must be added.

`above` pairs each such table (`member`) with itself and with each of its ancestors (`top`). A root has no parent.
"""

_CHANGED_COLLATIONS = """SELECT oid::regcollation::text, collversion || ' became ' || pg_collation_actual_version(oid)
FROM pg_collation WHERE collversion <> pg_collation_actual_version(oid) ORDER BY 1"""
"""Returns the collations whose version in the operating system is no longer the recorded one."""

_CHANGED_DATABASE_COLLATION = """SELECT datname, datcollversion || ' became ' || pg_database_collation_actual_version(oid)
FROM pg_database WHERE datname = current_database() AND datcollversion <> pg_database_collation_actual_version(oid)"""
"""Returns the database, if the version of its default collation has changed in that way."""

QUERIES = {
    "replica-identity": _TABLES_WITHOUT_IDENTITY,
    "incomparable": _INCOMPARABLE_COLUMNS,
    "generated": _KEYLESS_WITH_GENERATED_COLUMNS,
    "generated-keys": _GENERATED_KEY_COLUMNS,
    "inheriting": _INHERITANCE_ROOTS,
    "followed": HAS_DATA,  # one row if a live upgrade needs a subscription in this database
    "extensions": "SELECT extname, extversion FROM pg_extension ORDER BY 1",
    "collations": _CHANGED_COLLATIONS,
    "database-collation": _CHANGED_DATABASE_COLLATION,
    **{kind.id: kind.query() for kind in OBJECT_KINDS},
}
"""These run in every database. Each returns rows of an object's name and a detail about it."""
SINCE = {"database-collation": 15}
"""Query → the first major version on which it can run."""


def queries(running: int, to: int) -> dict[str, str]:
    """Returns `QUERIES`, and those that depend on the two major versions."""
    return QUERIES | {
        "outdated-indexes": changed_functions.indexes_query(running, to),
        "outdated-values": changed_functions.columns_query(running, to),
        "diverging-values": changed_functions.compared_columns_query(running, to),
    }


SERVER = """SELECT current_setting('server_version_num')::int, current_setting('wal_level'),
  sum(pg_database_size(oid))::bigint,
  array_agg(datname::text ORDER BY datname) FILTER (WHERE datallowconn),
  array_agg(datname::text ORDER BY datname) FILTER (WHERE NOT datallowconn AND datname <> 'template0')
FROM pg_database"""
"""Returns the version, wal_level, the total size, the databases that accept connections, and those that do not."""

LIMITS = """SELECT name, setting::int, CASE name
  WHEN 'max_replication_slots' THEN (SELECT count(*) FROM pg_replication_slots WHERE NOT starts_with(slot_name, 'pgctl_'))
  WHEN 'max_wal_senders' THEN (SELECT count(*) FROM pg_stat_replication WHERE NOT starts_with(application_name, 'pgctl_'))
  WHEN 'max_worker_processes' THEN 1 ELSE 0 END
FROM pg_settings WHERE name IN ('max_logical_replication_workers', 'max_worker_processes', 'max_wal_senders',
  'max_replication_slots', 'max_active_replication_origins') ORDER BY name"""
"""Returns the name of each parameter that limits logical replication, its value, and how much of that is in use.

A live upgrade needs one slot, sender, worker and origin for each database. pgctl's own slots and senders do not count as in
use. One worker process does: the logical replication launcher.
"""

STUCK_ARCHIVE = """SELECT left(f.name, -6), extract(epoch FROM now() - f.modification)::int, coalesce(has_failed, false)
FROM pg_ls_archive_statusdir() f, pg_stat_archiver a,
  LATERAL (SELECT a.last_failed_wal = left(f.name, -6)) failure (has_failed)
WHERE current_setting('archive_mode') <> 'off' AND f.name LIKE '%.ready'
  AND (has_failed OR greatest(f.modification, a.last_archived_time) < now() - interval '5 s')
ORDER BY 3 DESC, 1 LIMIT 1"""
"""Returns the file at which archiving is stuck, if it is, the seconds for which that has waited, and whether it has failed.

An archive_command that hangs is no failure in pg_stat_archiver. It shows only in that a file waits, and none is completed.
"""
