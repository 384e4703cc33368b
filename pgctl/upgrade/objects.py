"""The kinds of objects that prevent a major upgrade, each with its query and its fix. Pure.

`pgctl upgrade --check` reports them all. A live upgrade checks again for those that clients may create meanwhile. Source:
PostgreSQL 17, the error messages of pg_upgrade, and 29.8 Logical Replication, Restrictions.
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
_IDLE = "not in use"
"""The detail that a query gives for a slot without a consumer."""
_MAX_NAMES_SHOWN = 10
"""The most names that a finding lists."""
_PART_OF_TABLE = re.compile(r'("(?:[^"]|"")*"|\S+) (?:of|on) (.*)', re.DOTALL)
_SCHEMA_OF_NAME = re.compile(r'("(?:[^"]|"")*"|[^\s.,"]+)\.(?:"(?:[^"]|"")*"|[^\s.,"]+)')


class Method(StrEnum):
    """The upgrade method that an object prevents."""

    LIVE = "live"
    IN_PLACE = "in place"
    BOTH = "both"


def _is_misread_column(running: int, to: int, detail: str) -> bool:
    """Whether the new version would misread the values of such a column."""
    return not detail.startswith("aclitem") or running < _NEW_ACLITEM_SINCE <= to


def _is_idle_slot(running: int, _to: int, detail: str) -> bool:
    return running >= KEEPS_REPLICATION_SINCE and _IDLE in detail


class Fix(NamedTuple):
    """A statement that removes an obstacle. `consequence` says how the application may notice it, if it may."""

    statement: str
    consequence: str = ""
    undo: str = ""

    def caveat(self) -> str:
        """The end of a sentence that recommends the statement."""
        return f"; but {self.consequence}" if self.consequence else ""


class ObjectKind(NamedTuple):
    id: str
    description: str
    """As in "shop has large objects"."""
    method: Method
    risk: str
    sql: str
    """Returns a name and a detail for each such object in a database, and reads only catalogs.

    {seconds} is the age below which a prepared transaction is ignored.
    """
    remedy: str
    """`{}` stands for the command that runs `statement` on the first object."""
    statement: str
    """May use {name}; {part} and {whole} of a name like "column of table"; {text}, the name as an SQL literal; {detail}; and
    {schemas}, those that the detail names.
    """
    consequence: str = ""
    undo: str = ""
    """As in `Fix`. A script lists the statements that have an undo."""
    is_error: bool = True
    """Whether it is an error, not a warning."""
    carried_over_since: int = 99
    """The first major version from which pg_upgrade carries them over."""
    broken_since: int = 99
    """The first major version on which they no longer work, however it is reached."""
    check_id: str = ""
    """The id of the finding, if that is not `id`."""
    is_obstacle: Callable[[int, int, str], bool] = lambda _running, _to, _detail: True
    """Whether an object with this detail prevents the upgrade between these major versions."""
    may_appear_meanwhile: bool = False
    """Whether clients may create one during a live upgrade, which then ends. Another check finds new tables and the like."""

    def query(self, seconds: int = 0) -> str:
        return self.sql.replace("{seconds}", str(seconds))

    def blocked_method(self, running: int, to: int) -> Method:
        """The method that they prevent between these major versions."""
        return (
            Method.BOTH
            if running < self.broken_since <= to
            else Method.LIVE
            if running >= self.carried_over_since
            else self.method
        )

    def fix(self, name: str, detail: str = "") -> Fix:
        """The fix for one object."""
        parts = _PART_OF_TABLE.fullmatch(name)
        part, whole = parts.groups() if parts else (name, "")
        schemas = ", ".join(dict.fromkeys([*_SCHEMA_OF_NAME.findall(detail), "public"]))
        words = {
            "name": name,
            "text": _sql_literal(name),
            "part": part,
            "whole": whole,
            "detail": detail,
            "schemas": schemas,
        }
        return Fix(self.statement.format(**words), self.consequence, self.undo.format(**words))


def _sql_literal(text: str) -> str:
    """The text as an SQL literal. Uses dollar quotes if possible, because a shell would consume single quotes."""
    return f"$${text}$$" if "$" not in text else "'" + text.replace("'", "''") + "'"


def show_names(names: Sequence[str]) -> str:
    """The first names, and how many more there are."""
    more = f" and {len(names) - _MAX_NAMES_SHOWN} more" if len(names) > _MAX_NAMES_SHOWN else ""
    return ", ".join(names[:_MAX_NAMES_SHOWN]) + more


SUBSCRIPTION = "pgctl_upgrade"
"""The name of the subscription that a live upgrade creates."""
IS_USER_RELATION = "c.oid >= 16384 AND c.relnamespace <> 'information_schema'::regnamespace"
QUALIFIED_NAME = "(c.relnamespace::regnamespace || '.' || quote_ident(c.relname))"
"""By the query's snapshot. A cast to regclass gives a bare number for a table that a client has dropped meanwhile."""
USER_TABLES = f"FROM pg_class c WHERE c.relkind = 'r' AND c.relpersistence = '{{}}' AND {IS_USER_RELATION}"
HAS_DATA = f"""SELECT 'yes', ''
WHERE EXISTS (SELECT FROM pg_class c WHERE c.relkind IN ('r', 'p', 'S', 'm') AND c.relpersistence = 'p' AND {IS_USER_RELATION})"""
"""Returns a row if the database has data that a live upgrade must replicate."""

HAS_INDEX = "EXISTS (SELECT FROM pg_index i WHERE i.indrelid = c.oid AND i.indisvalid AND i.indimmediate AND i.{})"
HAS_KEY = f"""CASE c.relreplident WHEN 'd' THEN {HAS_INDEX.format("indisprimary")}
  WHEN 'i' THEN {HAS_INDEX.format("indisreplident")} ELSE false END"""
"""Whether the subscriber can find the rows of the table `c` by a key. A deferrable or invalid one does not qualify."""

# Follows dependencies, and calls in the text of functions, from the objects that {} selects. A function with a search_path
# of its own passes that on to those it calls. A quoted name is mostly a string.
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
_EVALUATED_BY_MAINTENANCE = "SELECT tableoid, oid FROM pg_class WHERE relkind IN ('m', 'i', 'I')"
_SET_PATH = (
    "name the schemas in each, or set those that it uses: {}", "ALTER FUNCTION {name} SET search_path = {schemas}",
    "the function no longer finds what is in other schemas of its caller's search_path, and is not inlined",
    "ALTER FUNCTION {name} RESET search_path",
)  # fmt: skip

_SLOTS = f"""SELECT slot_name, concat_ws(', ', plugin, CASE WHEN active THEN 'in use' ELSE '{_IDLE}' END,
  CASE WHEN to_jsonb(s) ->> 'failover' = 'true' THEN 'failover' END)
FROM pg_replication_slots s
WHERE slot_type = 'logical' AND NOT temporary AND database = current_database() \
AND NOT starts_with(slot_name, '{SLOT_PREFIX}')
ORDER BY 1"""

OBJECT_KINDS = (
    ObjectKind(
        "prepared-transaction", "prepared transactions", Method.BOTH, "pg_upgrade refuses them.",
        """SELECT gid, 'since ' || prepared::timestamp(0) || ', by ' || owner
FROM pg_prepared_xacts
WHERE database = current_database() AND prepared <= now() - make_interval(secs => {seconds}) ORDER BY 1""",
        "end each, by COMMIT PREPARED or: {}", "ROLLBACK PREPARED {text}", may_appear_meanwhile=True,
    ),
    ObjectKind(
        "reg-column", "columns that hold numbers of catalog entries, which change", Method.BOTH, "pg_upgrade refuses them.",
        f"""SELECT quote_ident(a.attname) || ' of ' || {QUALIFIED_NAME}, format_type(a.atttypid, NULL)
FROM pg_attribute a JOIN pg_class c ON c.oid = a.attrelid
WHERE a.attnum > 0 AND NOT a.attisdropped AND c.relkind IN ('r', 'm') AND {IS_USER_RELATION}
  AND a.atttypid IN ('regcollation'::regtype, 'regconfig'::regtype, 'regdictionary'::regtype, 'regnamespace'::regtype,
                     'regoper'::regtype, 'regoperator'::regtype, 'regproc'::regtype, 'regprocedure'::regtype,
                     'aclitem'::regtype, 'aclitem[]'::regtype)
ORDER BY 1""",
        "for each, and back afterwards: {}", "ALTER TABLE {whole} ALTER COLUMN {part} TYPE text",
        "the table is locked and rewritten, and queries get text", "ALTER TABLE {whole} ALTER COLUMN {part} TYPE {detail} "
        "USING {part}::{detail}", is_obstacle=_is_misread_column,
    ),
    ObjectKind(
        "logical-slot", "logical slots", Method.BOTH, "Their consumers miss changes.",
        _SLOTS,
        "let their consumers catch up and stop them, then: {}; afterwards set them up again",
        "SELECT pg_drop_replication_slot({text})", carried_over_since=KEEPS_REPLICATION_SINCE, may_appear_meanwhile=True,
    ),
    ObjectKind(
        "idle-slot", "logical slots without a consumer", Method.IN_PLACE, "pg_upgrade refuses them.", _SLOTS,
        "start the consumer, or, if there is none any more: {}", "SELECT pg_drop_replication_slot({text})", is_obstacle=_is_idle_slot,
    ),
    ObjectKind(
        "subscription", "subscriptions to other clusters", Method.BOTH, "They end, and the publisher keeps its log.",
        f"""SELECT quote_ident(subname), '' FROM pg_subscription
WHERE subname <> '{SUBSCRIPTION}' AND subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())
ORDER BY 1""",
        "drop each, and make it again afterwards: {}", "DROP SUBSCRIPTION {name}", carried_over_since=KEEPS_REPLICATION_SINCE, may_appear_meanwhile=True,
    ),
    ObjectKind(
        "unqualified-name", "functions of tables that do not name schemas", Method.LIVE,
        "Replication stops: it has an empty search_path.",
        _FUNCTIONS_WITH_UNQUALIFIED_NAMES.format(_EVALUATED_BY_WRITES), *_SET_PATH,
    ),
    ObjectKind(
        "unqualified-in-maintenance", "functions of materialized views or indexes that do not name schemas", Method.LIVE,
        f"Replication has an empty search_path, and from {_SAFE_PATH_SINCE} on so have REFRESH, REINDEX and ANALYZE.",
        _FUNCTIONS_WITH_UNQUALIFIED_NAMES.format(_EVALUATED_BY_MAINTENANCE), *_SET_PATH, broken_since=_SAFE_PATH_SINCE, check_id="unqualified-name",
    ),
    ObjectKind(
        "open-transaction", "transactions that have been open for more than a minute", Method.LIVE,
        "The upgrade waits for their end, and gives up.",
        """SELECT pid::text, concat_ws(', ', 'process of ' || usename, state, 'since ' || xact_start::timestamp(0))
FROM pg_stat_activity
WHERE datname = current_database() AND backend_xid IS NOT NULL AND xact_start < now() - interval '1 min'
ORDER BY xact_start""",
        "end each in its session, or: {}", "SELECT pg_terminate_backend({name})", is_error=False,
    ),
    ObjectKind(
        "large-object", "large objects", Method.LIVE, "Changes of them are not replicated.",
        "SELECT count(*) || ' in pg_largeobject_metadata', '' FROM pg_largeobject_metadata HAVING count(*) > 0",
        "move them into columns of type bytea, and remove them: {}; vacuumlo removes those that are not used",
        "SELECT lo_unlink(oid) FROM pg_largeobject_metadata", may_appear_meanwhile=True,
    ),
    ObjectKind(
        "replica-trigger", "triggers for replicated changes", Method.LIVE,
        "What they do would be done twice on the new version.",
        """SELECT quote_ident(tgname) || ' on ' || tgrelid::regclass,
  CASE tgenabled WHEN 'A' THEN 'ALWAYS' ELSE 'REPLICA' END FROM pg_trigger
WHERE tgenabled IN ('A', 'R') AND NOT tgisinternal ORDER BY 1""",
        "meanwhile, for each: {}", "ALTER TABLE {whole} ENABLE TRIGGER {part}",
        "the trigger fires on every ordinary write, and on no replicated one",
        "ALTER TABLE {whole} ENABLE {detail} TRIGGER {part}",
    ),
    ObjectKind(
        "event-trigger", "event triggers that pgctl's sessions would fire", Method.LIVE,
        "What they write would be on one version alone.",
        """SELECT quote_ident(evtname), CASE evtenabled WHEN 'A' THEN 'ENABLE ALWAYS' WHEN 'R' THEN 'ENABLE REPLICA'
  ELSE 'ENABLE' END
FROM pg_event_trigger WHERE evtenabled IN ('A', 'R') OR (evtenabled = 'O' AND evtevent = 'login') ORDER BY 1""",
        "meanwhile, for each: {}", "ALTER EVENT TRIGGER {name} DISABLE", "the trigger no longer fires",
        "ALTER EVENT TRIGGER {name} {detail}",
    ),
    ObjectKind(
        "writable-setting", "settings that turn default_transaction_read_only off", Method.LIVE,
        "Their clients would take the server of the other version for the primary.",
        """SELECT concat_ws(' IN ', 'ROLE ' || nullif(setrole, 0)::regrole, 'DATABASE ' || quote_ident(datname),
  CASE WHEN setrole = 0 AND setdatabase = 0 THEN 'ROLE ALL' END), ''
FROM pg_db_role_setting LEFT JOIN pg_database d ON d.oid = setdatabase, unnest(setconfig) s
WHERE s ~* '^default_transaction_read_only=(of|f|n|0)'
  AND current_database() = coalesce(datname, (SELECT min(datname) FROM pg_database WHERE datallowconn)) ORDER BY 1""",
        "meanwhile, for each: {}", "ALTER {name} RESET default_transaction_read_only",
        "its sessions are read-only if another setting says so", "ALTER {name} SET default_transaction_read_only = off",
    ),
    ObjectKind(
        "forced-policy", "tables whose policies hold for the owner, too", Method.LIVE, "Their changes are not replicated.",
        f"SELECT {QUALIFIED_NAME}, '' {USER_TABLES.format('p')} AND relrowsecurity AND relforcerowsecurity ORDER BY 1",
        "meanwhile, for each: {}", "ALTER TABLE {name} NO FORCE ROW LEVEL SECURITY",
        "the table's owner sees and changes all rows, such as those of other tenants",
        "ALTER TABLE {name} FORCE ROW LEVEL SECURITY",
    ),
    ObjectKind(
        "unlogged", "unlogged tables", Method.LIVE, "They are empty afterwards, as after a failover.",
        f"SELECT {QUALIFIED_NAME}, '' {USER_TABLES.format('u')} ORDER BY 1",
        "where the content is needed: {}", "ALTER TABLE {name} SET LOGGED", is_error=False,
    ),
)  # fmt: skip
"""In the order in which a script fixes them."""
