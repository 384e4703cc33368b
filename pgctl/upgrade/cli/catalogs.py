"""These are the queries of `pgctl upgrade --check`. They only read catalogs.

Source: PostgreSQL 17, pg_upgrade (check.c says in its messages what it refuses) and 29.8 Logical Replication, Restrictions.
"""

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

QUERIES = {
    # The tables that have neither a key nor REPLICA IDENTITY FULL.
    "replica-identity": f"""SELECT {QUALIFIED_NAME}, '' {USER_TABLES.format("p")}
  AND c.relreplident <> 'f' AND NOT {HAS_KEY} ORDER BY 1""",
    # The tables that need a key, each with the columns that cannot be compared. Without a key the subscriber compares whole
    # rows with equality operators. Types such as json have none, nor have their domains and arrays.
    # `basis` pairs each type with the types that it is built on. `incomparable` keeps those that are built on a base type
    # without a default btree or hash operator class, either its own or through an implicit binary cast.
    "incomparable": f"""WITH RECURSIVE basis AS (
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
GROUP BY 1 ORDER BY 1""",
    # The tables with generated columns whose replica identity is not a key.
    "generated": f"""SELECT DISTINCT {QUALIFIED_NAME},
  CASE WHEN {HAS_INDEX.format("indisprimary")} THEN '{PRIMARY_KEY_DETAIL}' END
{_USER_COLUMNS} AND a.attgenerated <> '' AND NOT {HAS_KEY} ORDER BY 1""",
    # The tables whose key has generated columns. Those are not sent, so the key identifies no row on the subscriber.
    "generated-keys": f"""SELECT {QUALIFIED_NAME}, string_agg(quote_ident(attname), ', ' ORDER BY attnum)
{_USER_COLUMNS} AND a.attgenerated <> '' AND EXISTS (
  SELECT FROM pg_index i WHERE i.indrelid = c.oid AND a.attnum = ANY (i.indkey)
  AND CASE c.relreplident WHEN 'i' THEN i.indisreplident ELSE i.indisprimary END)
GROUP BY 1 ORDER BY 1""",
    # Each table of an inheritance tree, with the root of that tree. A new column for a key must be added to the root.
    "inheriting": """WITH RECURSIVE above AS (
  SELECT c.oid AS member, c.oid AS top FROM pg_class c
  WHERE c.relkind = 'r' AND EXISTS (SELECT FROM pg_inherits WHERE c.oid IN (inhrelid, inhparent))
  UNION SELECT member, inhparent FROM above JOIN pg_inherits ON inhrelid = top)
SELECT member::regclass::text, min(top::regclass::text) FROM above
WHERE top NOT IN (SELECT inhrelid FROM pg_inherits) GROUP BY 1 ORDER BY 1""",
    # One row if a live upgrade needs a subscription in this database.
    "followed": HAS_DATA,
    "extensions": "SELECT extname, extversion FROM pg_extension ORDER BY 1",
    # The collations whose version has changed, and below the same for the database's default collation.
    "collations": """SELECT oid::regcollation::text, collversion || ' became ' || pg_collation_actual_version(oid)
FROM pg_collation WHERE collversion <> pg_collation_actual_version(oid) ORDER BY 1""",
    "database-collation": """SELECT datname, datcollversion || ' became ' || pg_database_collation_actual_version(oid)
FROM pg_database WHERE datname = current_database() AND datcollversion <> pg_database_collation_actual_version(oid)""",
    **{kind.id: kind.query() for kind in OBJECT_KINDS},
}
"""These run in every database. Each returns rows of an object's name and a detail about it."""
SINCE = {"database-collation": 15}
"""Query → the first major version on which it can run."""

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
"""Returns the name, the value and the units in use of each limit of which a live upgrade needs one per database.

pgctl's own slots and senders do not count as in use. One worker process does: the logical replication launcher.
"""
