"""The kinds of objects that prevent a major upgrade, each with its query and its fix. Pure.

`pgctl upgrade --check` reports them all. A live upgrade checks again for those that clients may create meanwhile. Source:
PostgreSQL 17, the error messages of pg_upgrade, and 29.8 Logical Replication, Restrictions.
"""

import re
from collections.abc import Callable, Sequence
from enum import StrEnum
from typing import NamedTuple

from pgctl.model.upgrade import SLOTS

_NEW_ACLITEM = 16
"""The first version with the new storage format of the type aclitem."""
KEEPS_REPLICATION = 17
"""The first version from which pg_upgrade carries over subscriptions, and logical slots with consumers."""
_SHOWN = 10
"""The most names that a finding lists."""
_OF = re.compile(r'("(?:[^"]|"")*"|\S+) (?:of|on) (.*)', re.DOTALL)


class Way(StrEnum):
    """The upgrade method that an object prevents."""

    LIVE = "live"
    IN_PLACE = "in place"
    BOTH = "both"


def _unstable(running: int, to: int, detail: str) -> bool:
    """Whether the new version would misread the values of such a column."""
    return not detail.startswith("aclitem") or running < _NEW_ACLITEM <= to


def _idle(running: int, _to: int, detail: str) -> bool:
    return running >= KEEPS_REPLICATION and "not in use" in detail


class Kind(NamedTuple):
    id: str
    what: str
    """As in "shop has large objects"."""
    way: Way
    risk: str
    sql: str
    """Returns a name and a detail for each such object in a database, and reads only catalogs.

    {seconds} is the age below which a prepared transaction is ignored.
    """
    remedy: str
    """`{}` stands for the command that runs `statement` on the first object."""
    statement: str
    """May use {name}; {part} and {whole} of a name like "column of table"; and {text}, the name as an SQL literal."""
    stops: bool = True
    """Whether it is an error, not a warning."""
    for_each: bool = False
    """Whether the statement fixes each object without a loss, so that a script may include it."""
    kept_from: int = 99
    """The first major version from which pg_upgrade carries them over."""
    counts: Callable[[int, int, str], bool] = lambda _running, _to, _detail: True
    """Whether an object with this detail prevents the upgrade between these major versions."""
    new: bool = False
    """Whether clients may create one during a live upgrade, which then ends. Another check finds new tables and the like."""

    def query(self, seconds: int = 0) -> str:
        return self.sql.replace("{seconds}", str(seconds))

    def fix(self, name: str) -> str:
        """The statement for one object."""
        parts = _OF.fullmatch(name)
        part, whole = parts.groups() if parts else (name, "")
        return self.statement.format(name=name, text=_literal(name), part=part, whole=whole)


def _literal(text: str) -> str:
    """The text as an SQL literal. Uses dollar quotes if possible, because a shell would consume single quotes."""
    return f"$${text}$$" if "$" not in text else "'" + text.replace("'", "''") + "'"


def listed(names: Sequence[str]) -> str:
    """The first names, and how many more there are."""
    more = f" and {len(names) - _SHOWN} more" if len(names) > _SHOWN else ""
    return ", ".join(names[:_SHOWN]) + more


SUBSCRIPTION = "pgctl_upgrade"
"""The name of the subscription that a live upgrade creates."""
OWN = "c.oid >= 16384 AND c.relnamespace <> 'information_schema'::regnamespace"
OWN_TABLES = f"FROM pg_class c WHERE c.relkind = 'r' AND c.relpersistence = '{{}}' AND {OWN}"
HAS_DATA = f"""SELECT 'yes', ''
WHERE EXISTS (SELECT FROM pg_class c WHERE c.relkind IN ('r', 'p', 'S', 'm') AND c.relpersistence = 'p' AND {OWN})"""
"""Returns a row if the database has data that a live upgrade must replicate."""

_SLOTS = f"""SELECT slot_name, concat_ws(', ', plugin, CASE WHEN active THEN 'in use' ELSE 'not in use' END,
  CASE WHEN to_jsonb(s) ->> 'failover' = 'true' THEN 'failover' END)
FROM pg_replication_slots s
WHERE slot_type = 'logical' AND NOT temporary AND database = current_database() AND NOT starts_with(slot_name, '{SLOTS}')
ORDER BY 1"""

KINDS = (
    Kind(
        "prepared-transaction", "prepared transactions", Way.BOTH, "pg_upgrade refuses them.",
        """SELECT gid, 'since ' || prepared::timestamp(0) || ', by ' || owner
FROM pg_prepared_xacts
WHERE database = current_database() AND prepared <= now() - make_interval(secs => {seconds}) ORDER BY 1""",
        "end each, by COMMIT PREPARED or: {}", "ROLLBACK PREPARED {text}", new=True,
    ),
    Kind(
        "reg-column", "columns that hold numbers of catalog entries, which change", Way.BOTH, "pg_upgrade refuses them.",
        f"""SELECT quote_ident(a.attname) || ' of ' || c.oid::regclass, format_type(a.atttypid, NULL)
FROM pg_attribute a JOIN pg_class c ON c.oid = a.attrelid
WHERE a.attnum > 0 AND NOT a.attisdropped AND c.relkind IN ('r', 'm') AND {OWN}
  AND a.atttypid IN ('regcollation'::regtype, 'regconfig'::regtype, 'regdictionary'::regtype, 'regnamespace'::regtype,
                     'regoper'::regtype, 'regoperator'::regtype, 'regproc'::regtype, 'regprocedure'::regtype,
                     'aclitem'::regtype, 'aclitem[]'::regtype)
ORDER BY 1""",
        "for each, and back afterwards: {}", "ALTER TABLE {whole} ALTER COLUMN {part} TYPE text",
        for_each=True, counts=_unstable,
    ),
    Kind(
        "logical-slot", "logical slots", Way.BOTH, "Their consumers miss changes.",
        _SLOTS,
        "let their consumers catch up and stop them, then: {}; afterwards set them up again",
        "SELECT pg_drop_replication_slot({text})", kept_from=KEEPS_REPLICATION, new=True,
    ),
    Kind(
        "idle-slot", "logical slots without a consumer", Way.IN_PLACE, "pg_upgrade refuses them.", _SLOTS,
        "start the consumer, or, if there is none any more: {}", "SELECT pg_drop_replication_slot({text})", counts=_idle,
    ),
    Kind(
        "subscription", "subscriptions to other clusters", Way.BOTH, "They end, and the publisher keeps its log.",
        f"""SELECT quote_ident(subname), '' FROM pg_subscription
WHERE subname <> '{SUBSCRIPTION}' AND subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())
ORDER BY 1""",
        "drop each, and make it again afterwards: {}", "DROP SUBSCRIPTION {name}", kept_from=KEEPS_REPLICATION, new=True,
    ),
    Kind(
        "unqualified-name", "functions of tables that do not name schemas", Way.LIVE,
        "Replication stops: it has an empty search_path.",
        # This affects functions that checks, indexes and generated columns call. A quoted name is mostly a string.
        r"""
WITH called AS (
  SELECT refobjid AS oid FROM pg_depend
  WHERE refclassid = 'pg_proc'::regclass AND (classid = 'pg_constraint'::regclass
    OR (classid = 'pg_class'::regclass AND objid IN (SELECT indexrelid FROM pg_index))
    OR (classid = 'pg_attrdef'::regclass AND objid IN (
      SELECT f.oid FROM pg_attrdef f JOIN pg_attribute a ON (a.attrelid, a.attnum) = (f.adrelid, f.adnum)
      WHERE a.attgenerated <> '')))),
named AS (
  SELECT proname AS name, '' AS before, '\s*\(' AS after FROM pg_proc WHERE oid >= 16384
  UNION SELECT relname, '(from|join|into|update|only)\s+', '\M' FROM pg_class
  WHERE oid >= 16384 AND relkind IN ('r', 'v', 'm', 'p', 'f')
  UNION SELECT typname, '::\s*', '\M' FROM pg_type WHERE oid >= 16384 AND typtype IN ('c', 'd', 'e', 'r'))
SELECT p.oid::regprocedure::text, string_agg(DISTINCT name::text, ', ')
FROM pg_proc p JOIN pg_language l ON l.oid = p.prolang JOIN named ON p.prosrc ~* concat(
  '(^|[^.[:alnum:]_$"])', before, regexp_replace(name, '([^[:alnum:]_])', '\\1', 'g'), after)
WHERE p.oid IN (SELECT oid FROM called) AND p.oid >= 16384 AND l.lanname IN ('sql', 'plpgsql')
  AND NOT EXISTS (SELECT FROM unnest(p.proconfig) s WHERE starts_with(s, 'search_path='))
GROUP BY p.oid ORDER BY 1""",
        "for each, with the schemas that it uses: {}", "ALTER FUNCTION {name} SET search_path = public", for_each=True,
    ),
    Kind(
        "open-transaction", "transactions that have been open for more than a minute", Way.LIVE,
        "The upgrade waits for their end, and gives up.",
        """SELECT pid::text, concat_ws(', ', 'process of ' || usename, state, 'since ' || xact_start::timestamp(0))
FROM pg_stat_activity
WHERE datname = current_database() AND backend_xid IS NOT NULL AND xact_start < now() - interval '1 min'
ORDER BY xact_start""",
        "end each in its session, or: {}", "SELECT pg_terminate_backend({name})", stops=False,
    ),
    Kind(
        "large-object", "large objects", Way.LIVE, "Changes of them are not replicated.",
        "SELECT count(*) || ' in pg_largeobject_metadata', '' FROM pg_largeobject_metadata HAVING count(*) > 0",
        "move them into columns of type bytea, and remove them: {}; vacuumlo removes those that are not used",
        "SELECT lo_unlink(oid) FROM pg_largeobject_metadata", new=True,
    ),
    Kind(
        "replica-trigger", "triggers for replicated changes", Way.LIVE,
        "What they do would be done twice on the new version.",
        """SELECT quote_ident(tgname) || ' on ' || tgrelid::regclass, '' FROM pg_trigger
WHERE tgenabled IN ('A', 'R') AND NOT tgisinternal ORDER BY 1""",
        "meanwhile, for each: {}", "ALTER TABLE {whole} ENABLE TRIGGER {part}", for_each=True,
    ),
    Kind(
        "forced-policy", "tables whose policies hold for the owner, too", Way.LIVE, "Their changes are not replicated.",
        f"SELECT c.oid::regclass::text, '' {OWN_TABLES.format('p')} AND relrowsecurity AND relforcerowsecurity ORDER BY 1",
        "meanwhile, for each: {}", "ALTER TABLE {name} NO FORCE ROW LEVEL SECURITY", for_each=True,
    ),
    Kind(
        "unlogged", "unlogged tables", Way.LIVE, "They are empty afterwards, as after a failover.",
        f"SELECT c.oid::regclass::text, '' {OWN_TABLES.format('u')} ORDER BY 1",
        "where the content is needed: {}", "ALTER TABLE {name} SET LOGGED", stops=False,
    ),
)  # fmt: skip
"""In the order in which a script fixes them."""
