"""This module lists the kinds of database objects that prevent a major upgrade, each with its query and its fix.

An upgrade is either *in place*, by pg_upgrade, or *live*, by logical replication to a server of the new version. `pgctl
upgrade --check` reports all kinds. The *handover*, the switchover that ends a live upgrade, checks again for those that
clients may create meanwhile.

Each query returns a *name* and a *detail* for each object, such as a column and its type. The module has three parts: the
class `ObjectKind`, the fragments of SQL, and the table `OBJECT_KINDS`. It does no I/O.

Source: PostgreSQL 17, the error messages of pg_upgrade, and 29.8 Logical Replication, Restrictions.
"""

import re
from collections.abc import Callable, Sequence
from enum import StrEnum
from typing import NamedTuple

from pgctl.model.features.upgrade import SLOT_PREFIX

_NEW_ACLITEM_SINCE = 16
"""The first version with the new storage format of the type aclitem."""
KEEPS_REPLICATION_SINCE = 17
"""The first version from which pg_upgrade carries over subscriptions, and logical slots with consumers."""
_SAFE_PATH_SINCE = 17
"""The first version that runs REFRESH, REINDEX and ANALYZE with an empty search_path."""
PRIMARY_KEY_DETAIL = "has a primary key"
"""The detail that a query gives for a table whose replica identity can be its primary key."""
_IDLE_DETAIL = "not in use"
"""The detail that a query gives for a slot without a consumer."""
_MAX_NAMES_SHOWN = 10
"""The most names that a finding lists."""
_NO_VERSION = 99
"""No upgrade reaches this major version, so in a field such as `broken_since` it means never."""
_PART_OF_TABLE = re.compile(r'("(?:[^"]|"")*"|\S+) (?:of|on) (.*)', re.DOTALL)
"""Splits a name such as `price of public.items` or `audit on public.items` into the column or trigger, and the table."""
_SCHEMA_OF_NAME = re.compile(r'("(?:[^"]|"")*"|[^\s.,"]+)\.(?:"(?:[^"]|"")*"|[^\s.,"]+)')
"""Finds the schema in a qualified name such as `public.items` or `"My shop"."Items"`."""


class Method(StrEnum):
    """The upgrade method that an object prevents."""

    LIVE = "live"
    IN_PLACE = "in place"
    BOTH = "both"


def _is_misread_column(running_major: int, target_major: int, detail: str) -> bool:
    """Returns whether the new version would misread a column whose type is `detail`: a reg* type, or aclitem.

    A reg* type holds OIDs that every upgrade changes. An aclitem is misread only across the change of its format.
    """
    is_reg_type = not detail.startswith("aclitem")
    return is_reg_type or running_major < _NEW_ACLITEM_SINCE <= target_major


def _is_idle_slot(running_major: int, _target_major: int, detail: str) -> bool:
    """Returns whether pg_upgrade would try to carry over this logical slot, although it has no consumer."""
    return running_major >= KEEPS_REPLICATION_SINCE and _IDLE_DETAIL in detail


class Fix(NamedTuple):
    """A statement that removes an obstacle. `consequence` says how the application may notice it, if it may."""

    statement: str
    consequence: str = ""
    undo: str = ""
    """The statement that reverts the fix after the upgrade, if there is one."""

    def caveat(self) -> str:
        """Returns the consequence as the end of a sentence that recommends the statement; empty if there is none."""
        return f"; but {self.consequence}" if self.consequence else ""


class ObjectKind(NamedTuple):
    """This is one kind of object that stands in the way of an upgrade: how to find such objects, and how to fix them."""

    id: str
    description: str
    """What the objects are called, as in "shop has large objects"."""
    method: Method
    """The method that they prevent. `blocked_method` adjusts it to the versions."""
    risk: str
    """What happens if the finding is ignored."""
    sql: str
    """Returns a name and a detail for each such object in a database, and reads only catalogs.

    {seconds} is the age below which a prepared transaction is ignored.
    """
    remedy: str
    """The advice to the operator. `{}` stands for the command that runs `statement` on the first object."""
    statement: str
    """The SQL that fixes one object.

    It may use {name} and {detail}, as `sql` returns them; {text}, the name as an SQL literal; {part} and {whole}, the halves
    of a name like "column of table"; and {schemas}, the schemas that the detail names.
    """
    consequence: str = ""
    """How the application may notice `statement`; empty if there is no such warning."""
    undo: str = ""
    """The SQL that reverts `statement` after the upgrade. `pgctl upgrade --sql` lists only the fixes that have an undo."""
    is_error: bool = True
    """Whether such an object blocks the upgrade. Otherwise it causes only a warning."""
    carried_over_since: int = _NO_VERSION
    """pg_upgrade carries such objects over from a server of this major version or a later one."""
    broken_since: int = _NO_VERSION
    """From this major version on such objects no longer work, whichever method upgrades to it."""
    check_id: str = ""
    """The id of the finding, if that is not `id`."""
    is_obstacle: Callable[[int, int, str], bool] = lambda _running_major, _target_major, _detail: True
    """Given the running and the target major version and an object's detail, returns whether that object is in the way."""
    may_appear_meanwhile: bool = False
    """Whether the handover of a live upgrade looks for them again, because clients may have created one meanwhile.

    New tables and the like need no such flag: the comparison of the schemas finds them.
    """

    def query(self, seconds: int = 0) -> str:
        """Returns the SQL that finds such objects. It ignores prepared transactions that are younger than `seconds`."""
        return self.sql.replace("{seconds}", str(seconds))

    def blocked_method(self, running_major: int, target_major: int) -> Method:
        """Returns the method that such objects prevent between these major versions."""
        if running_major < self.broken_since <= target_major:
            return Method.BOTH
        if running_major >= self.carried_over_since:
            return Method.LIVE  # pg_upgrade keeps them, but a live upgrade does not
        return self.method

    def fix(self, name: str, detail: str = "") -> Fix:
        """Returns the fix for one object, by filling in the placeholders of `statement` and `undo`."""
        match = _PART_OF_TABLE.fullmatch(name)
        part, whole = match.groups() if match else (name, "")
        # {schemas} becomes a function's new search_path. The detail then lists the objects that the function uses.
        schemas = ", ".join(dict.fromkeys([*_SCHEMA_OF_NAME.findall(detail), "public"]))
        placeholders = {
            "name": name,
            "text": _sql_literal(name),
            "part": part,
            "whole": whole,
            "detail": detail,
            "schemas": schemas,
        }
        return Fix(self.statement.format(**placeholders), self.consequence, self.undo.format(**placeholders))


def _sql_literal(text: str) -> str:
    """Returns the text as an SQL literal, in dollar quotes if possible, because a shell would consume single quotes."""
    if "$" not in text:
        return f"$${text}$$"
    return "'" + text.replace("'", "''") + "'"


def show_names(names: Sequence[str]) -> str:
    """Returns the first few names as a list for a message, which says how many more there are."""
    more = f" and {len(names) - _MAX_NAMES_SHOWN} more" if len(names) > _MAX_NAMES_SHOWN else ""
    return ", ".join(names[:_MAX_NAMES_SHOWN]) + more


SUBSCRIPTION = "pgctl_upgrade"
"""The name of the subscription that a live upgrade creates."""
IS_USER_RELATION = "c.oid >= 16384 AND c.relnamespace <> 'information_schema'::regnamespace"
"""An SQL condition: the row `c` of pg_class was created by a user. initdb uses the OIDs below 16384."""
QUALIFIED_NAME = "(c.relnamespace::regnamespace || '.' || quote_ident(c.relname))"
"""An SQL expression: the name of `c` with its schema.

It is no cast to regclass, which gives a bare number for a table that a client has dropped since the query's snapshot.
"""
USER_TABLES = f"FROM pg_class c WHERE c.relkind = 'r' AND c.relpersistence = '{{}}' AND {IS_USER_RELATION}"
"""A FROM clause for the users' tables `c`. `{}` stands for their relpersistence: p is permanent, and u is unlogged."""
HAS_DATA = f"""SELECT 'yes', ''
WHERE EXISTS (SELECT FROM pg_class c WHERE c.relkind IN ('r', 'p', 'S', 'm') AND c.relpersistence = 'p' \
AND {IS_USER_RELATION})"""
"""Returns a row if the database has data that a live upgrade must replicate."""

HAS_INDEX = "EXISTS (SELECT FROM pg_index i WHERE i.indrelid = c.oid AND i.indisvalid AND i.indimmediate AND i.{})"
"""An SQL condition: `c` has a valid index that is not deferrable, and has the flag `{}`, such as indisprimary."""
HAS_KEY = f"""CASE c.relreplident WHEN 'd' THEN {HAS_INDEX.format("indisprimary")}
  WHEN 'i' THEN {HAS_INDEX.format("indisreplident")} ELSE false END"""
"""Whether the subscriber can find the rows of the table `c` by a key. A deferrable or invalid one does not qualify."""

# This query finds the functions that fail with an empty search_path, because their text names an object without its schema.
# It returns each such function with the qualified names of those objects. {} is a query for the objects to start from.
# 1. `pathless` are the SQL and PL/pgSQL functions without a search_path of their own. A function that has one passes it on
#    to the functions that it calls, so the search does not follow its calls.
# 2. `used` is all that the starting objects reach. A step goes from an object to what it depends on, from a view to its
#    query (the rule with ev_type 1), or from a pathless function to each function whose name and "(" are in its text.
# 3. `named` are the users' functions, relations and types, each with the patterns that come before and after a use of it.
# 4. `called` are the pathless functions that are used.
# 5. The last SELECT searches the text of each called function for each name without a dot before it. A name in double
#    quotes does not count, because it is mostly part of a string. The CASE tries the cheap strpos before the pattern.
_FUNCTIONS_WITH_UNQUALIFIED_NAMES = r"""
WITH RECURSIVE pathless AS (
  SELECT p.oid, p.prosrc FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang
  WHERE p.oid >= 16384 AND l.lanname IN ('sql', 'plpgsql')
    AND NOT EXISTS (SELECT FROM unnest(p.proconfig) s WHERE starts_with(s, 'search_path='))),
used(class, oid) AS (
  SELECT * FROM ({}) roots WHERE oid >= 16384
  UNION SELECT further.* FROM used u, LATERAL (
    SELECT refclassid, refobjid FROM pg_depend WHERE (classid, objid) = (u.class, u.oid) AND refobjid >= 16384
      AND refclassid IN ('pg_proc'::regclass, 'pg_operator'::regclass, 'pg_class'::regclass)
    UNION ALL SELECT tableoid, oid FROM pg_rewrite WHERE u.class = 'pg_class'::regclass AND ev_class = u.oid
      AND ev_type = '1'
    UNION ALL SELECT q.tableoid, q.oid FROM pathless p, pg_proc q
    WHERE u.class = 'pg_proc'::regclass AND p.oid = u.oid AND q.oid >= 16384
      AND strpos(lower(translate(p.prosrc, '" ', '')), lower(q.proname) || '(') > 0) further),
named AS (
  SELECT pronamespace AS schema, proname AS name, '' AS before, '\s*\(' AS after FROM pg_proc WHERE oid >= 16384
  UNION SELECT relnamespace, relname, '(from|join|into|update|only)\s+', '\M' FROM pg_class
  WHERE oid >= 16384 AND relkind IN ('r', 'v', 'm', 'p', 'f') AND relpersistence <> 't'
  UNION SELECT typnamespace, typname, '::\s*', '\M' FROM pg_type WHERE oid >= 16384 AND typtype IN ('c', 'd', 'e', 'r')),
called AS MATERIALIZED (SELECT * FROM pathless WHERE oid IN (SELECT oid FROM used WHERE class = 'pg_proc'::regclass))
SELECT p.oid::regprocedure::text, string_agg(DISTINCT schema::regnamespace || '.' || quote_ident(name), ', ')
FROM called p JOIN named ON CASE WHEN strpos(lower(p.prosrc), lower(name)) > 0 THEN p.prosrc ~* concat(
  '(^|[^.[:alnum:]_$"])', before, regexp_replace(name, '([^[:alnum:]_])', '\\\1', 'g'), after) END
GROUP BY p.oid ORDER BY 1"""
_EVALUATED_BY_WRITES = """SELECT tableoid, oid FROM pg_constraint WHERE contype = 'c'
  UNION ALL SELECT f.tableoid, f.oid FROM pg_attrdef f JOIN pg_attribute a ON (a.attrelid, a.attnum) = (f.adrelid, f.adnum)
  WHERE a.attgenerated <> ''"""
"""Selects the CHECK constraints and generated columns, which the subscriber evaluates for each replicated row."""
_EVALUATED_BY_MAINTENANCE = "SELECT tableoid, oid FROM pg_class WHERE relkind IN ('m', 'i', 'I')"
"""Selects the materialized views and indexes."""
_SET_PATH_REMEDY = "name the schemas in each, or set those that it uses: {}"
_SET_PATH_FIX = Fix(
    statement="ALTER FUNCTION {name} SET search_path = {schemas}",
    consequence="the function no longer finds what is in other schemas of its caller's search_path, and is not inlined",
    undo="ALTER FUNCTION {name} RESET search_path",
)

_SLOTS = f"""SELECT slot_name, concat_ws(', ', plugin, CASE WHEN active THEN 'in use' ELSE '{_IDLE_DETAIL}' END,
  CASE WHEN to_jsonb(s) ->> 'failover' = 'true' THEN 'failover' END)
FROM pg_replication_slots s
WHERE slot_type = 'logical' AND NOT temporary AND database = current_database() \
AND NOT starts_with(slot_name, '{SLOT_PREFIX}')
ORDER BY 1"""
"""Returns the database's logical slots, except a live upgrade's own, with a detail like "pgoutput, in use, failover".

It reads `failover` through jsonb, because that column exists only from version 17 on.
"""

OBJECT_KINDS = (
    ObjectKind(
        id="prepared-transaction",
        description="prepared transactions",
        method=Method.BOTH,
        risk="pg_upgrade refuses them.",
        sql="""SELECT gid, 'since ' || prepared::timestamp(0) || ', by ' || owner
FROM pg_prepared_xacts
WHERE database = current_database() AND prepared <= now() - make_interval(secs => {seconds}) ORDER BY 1""",
        remedy="end each, by COMMIT PREPARED or: {}",
        statement="ROLLBACK PREPARED {text}",
        may_appear_meanwhile=True,
    ),
    ObjectKind(
        id="reg-column",
        description="columns that hold numbers of catalog entries, which change",
        method=Method.BOTH,
        risk="pg_upgrade refuses them.",
        sql=f"""SELECT quote_ident(a.attname) || ' of ' || {QUALIFIED_NAME}, format_type(a.atttypid, NULL)
FROM pg_attribute a JOIN pg_class c ON c.oid = a.attrelid
WHERE a.attnum > 0 AND NOT a.attisdropped AND c.relkind IN ('r', 'm') AND {IS_USER_RELATION}
  AND a.atttypid IN ('regcollation'::regtype, 'regconfig'::regtype, 'regdictionary'::regtype, 'regnamespace'::regtype,
                     'regoper'::regtype, 'regoperator'::regtype, 'regproc'::regtype, 'regprocedure'::regtype,
                     'aclitem'::regtype, 'aclitem[]'::regtype)
ORDER BY 1""",
        remedy="for each, and back afterwards: {}",
        statement="ALTER TABLE {whole} ALTER COLUMN {part} TYPE text",
        consequence="the table is locked and rewritten, and queries get text",
        undo="ALTER TABLE {whole} ALTER COLUMN {part} TYPE {detail} USING {part}::{detail}",
        is_obstacle=_is_misread_column,
    ),
    ObjectKind(
        id="logical-slot",
        description="logical slots",
        method=Method.BOTH,
        risk="Their consumers miss changes.",
        sql=_SLOTS,
        remedy="let their consumers catch up and stop them, then: {}; afterwards set them up again",
        statement="SELECT pg_drop_replication_slot({text})",
        carried_over_since=KEEPS_REPLICATION_SINCE,
        may_appear_meanwhile=True,
    ),
    ObjectKind(
        id="idle-slot",
        description="logical slots without a consumer",
        method=Method.IN_PLACE,
        risk="pg_upgrade refuses them.",
        sql=_SLOTS,
        remedy="start the consumer, or, if there is none any more: {}",
        statement="SELECT pg_drop_replication_slot({text})",
        is_obstacle=_is_idle_slot,
    ),
    ObjectKind(
        id="subscription",
        description="subscriptions to other clusters",
        method=Method.BOTH,
        risk="They end, and the publisher keeps its log.",
        sql=f"""SELECT quote_ident(subname), '' FROM pg_subscription
WHERE subname <> '{SUBSCRIPTION}' AND subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())
ORDER BY 1""",
        remedy="drop each, and make it again afterwards: {}",
        statement="DROP SUBSCRIPTION {name}",
        carried_over_since=KEEPS_REPLICATION_SINCE,
        may_appear_meanwhile=True,
    ),
    ObjectKind(
        id="unqualified-name",
        description="functions of tables that do not name schemas",
        method=Method.LIVE,
        risk="Replication stops: it has an empty search_path.",
        sql=_FUNCTIONS_WITH_UNQUALIFIED_NAMES.format(_EVALUATED_BY_WRITES),
        remedy=_SET_PATH_REMEDY,
        statement=_SET_PATH_FIX.statement,
        consequence=_SET_PATH_FIX.consequence,
        undo=_SET_PATH_FIX.undo,
    ),
    ObjectKind(
        id="unqualified-in-maintenance",
        description="functions of materialized views or indexes that do not name schemas",
        method=Method.LIVE,
        risk=f"Replication has an empty search_path, and from {_SAFE_PATH_SINCE} on so have REFRESH, REINDEX and ANALYZE.",
        sql=_FUNCTIONS_WITH_UNQUALIFIED_NAMES.format(_EVALUATED_BY_MAINTENANCE),
        remedy=_SET_PATH_REMEDY,
        statement=_SET_PATH_FIX.statement,
        consequence=_SET_PATH_FIX.consequence,
        undo=_SET_PATH_FIX.undo,
        broken_since=_SAFE_PATH_SINCE,
        check_id="unqualified-name",
    ),
    ObjectKind(
        id="open-transaction",
        description="transactions that have been open for more than a minute",
        method=Method.LIVE,
        risk="The upgrade waits for their end, and gives up.",
        sql="""SELECT pid::text, concat_ws(', ', 'process of ' || usename, state, 'since ' || xact_start::timestamp(0))
FROM pg_stat_activity
WHERE datname = current_database() AND backend_xid IS NOT NULL AND xact_start < now() - interval '1 min'
ORDER BY xact_start""",
        remedy="end each in its session, or: {}",
        statement="SELECT pg_terminate_backend({name})",
        is_error=False,
    ),
    ObjectKind(
        id="large-object",
        description="large objects",
        method=Method.LIVE,
        risk="Changes of them are not replicated.",
        sql="SELECT count(*) || ' in pg_largeobject_metadata', '' FROM pg_largeobject_metadata HAVING count(*) > 0",
        remedy="move them into columns of type bytea, and remove them: {}; vacuumlo removes those that are not used",
        statement="SELECT lo_unlink(oid) FROM pg_largeobject_metadata",
        may_appear_meanwhile=True,
    ),
    ObjectKind(
        id="replica-trigger",
        description="triggers for replicated changes",
        method=Method.LIVE,
        risk="What they do would be done twice on the new version.",
        sql="""SELECT quote_ident(tgname) || ' on ' || tgrelid::regclass,
  CASE tgenabled WHEN 'A' THEN 'ALWAYS' ELSE 'REPLICA' END FROM pg_trigger
WHERE tgenabled IN ('A', 'R') AND NOT tgisinternal ORDER BY 1""",
        remedy="meanwhile, for each: {}",
        statement="ALTER TABLE {whole} ENABLE TRIGGER {part}",
        consequence="the trigger fires on every ordinary write, and on no replicated one",
        undo="ALTER TABLE {whole} ENABLE {detail} TRIGGER {part}",
    ),
    ObjectKind(
        id="event-trigger",
        description="event triggers that pgctl's sessions would fire",
        method=Method.LIVE,
        risk="What they write would be on one version alone.",
        # pgctl's sessions have session_replication_role = replica, so they fire the ALWAYS and REPLICA triggers. A login
        # trigger fires before a session can set that.
        sql="""SELECT quote_ident(evtname), CASE evtenabled WHEN 'A' THEN 'ENABLE ALWAYS' WHEN 'R' THEN 'ENABLE REPLICA'
  ELSE 'ENABLE' END
FROM pg_event_trigger WHERE evtenabled IN ('A', 'R') OR (evtenabled = 'O' AND evtevent = 'login') ORDER BY 1""",
        remedy="meanwhile, for each: {}",
        statement="ALTER EVENT TRIGGER {name} DISABLE",
        consequence="the trigger no longer fires",
        undo="ALTER EVENT TRIGGER {name} {detail}",
    ),
    ObjectKind(
        id="writable-setting",
        description="settings that turn default_transaction_read_only off",
        method=Method.LIVE,
        risk="Their clients would take the server of the other version for the primary.",
        # The name reads like `ROLE app IN DATABASE shop`, and the pattern matches off, false, no and 0. A setting for all
        # databases is reported only once, in the first database by name.
        sql="""SELECT concat_ws(' IN ', 'ROLE ' || nullif(setrole, 0)::regrole, 'DATABASE ' || quote_ident(datname),
  CASE WHEN setrole = 0 AND setdatabase = 0 THEN 'ROLE ALL' END), ''
FROM pg_db_role_setting LEFT JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) s
WHERE s ~* '^default_transaction_read_only=(of|f|n|0)'
  AND current_database() = coalesce(datname, (SELECT min(datname) FROM pg_database WHERE datallowconn)) ORDER BY 1""",
        remedy="meanwhile, for each: {}",
        statement="ALTER {name} RESET default_transaction_read_only",
        consequence="its sessions are read-only if another setting says so",
        undo="ALTER {name} SET default_transaction_read_only = off",
    ),
    ObjectKind(
        id="forced-policy",
        description="tables whose policies hold for the owner, too",
        method=Method.LIVE,
        risk="Their changes are not replicated.",
        sql=f"SELECT {QUALIFIED_NAME}, '' {USER_TABLES.format('p')} AND relrowsecurity AND relforcerowsecurity ORDER BY 1",
        remedy="meanwhile, for each: {}",
        statement="ALTER TABLE {name} NO FORCE ROW LEVEL SECURITY",
        consequence="the table's owner sees and changes all rows, such as those of other tenants",
        undo="ALTER TABLE {name} FORCE ROW LEVEL SECURITY",
    ),
    ObjectKind(
        id="unlogged",
        description="unlogged tables",
        method=Method.LIVE,
        risk="They are empty afterwards, as after a failover.",
        sql=f"SELECT {QUALIFIED_NAME}, '' {USER_TABLES.format('u')} ORDER BY 1",
        remedy="where the content is needed: {}",
        statement="ALTER TABLE {name} SET LOGGED",
        is_error=False,
    ),
)
"""These are in the order in which the script of `pgctl upgrade --sql` fixes them."""
