"""Detects schema changes since the copy for the new version was made. Logical replication does not carry them over.

Before its upgrade the copy has the serving server's version, so their catalogs are compared row by row. The comparison skips
what maintenance changes, such as statistics and file numbers, and what `unreplicated` copies. Each row counts for the object
that owns it, such as a column for its table. Temporary objects are ignored. So are built-in objects, except those that can
be granted or altered.

Digests are kept in a file for as long as a rollback is possible, and pgctl may be updated meanwhile. So any change to what
they cover needs a new `VERSION`, and the digests of earlier versions must remain computable.

Source: PostgreSQL 17, 53 System Catalogs, and 9.27.5 Object Information and Addressing Functions.
"""

import json
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives import file_versions
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant
from pgctl.upgrade.postgresql.publisher import PUBLICATION

_MAX_NAMED = 5
REQUEST_AGAIN = "Request the upgrade again, and run no DDL meanwhile."
_FIRST_USER_OID = 16384
"""The first OID of user objects."""

Definitions = Mapping[str, str]
"""Object, such as `table public.t`, → a digest of its whole definition."""

VERSION = 2
_EXTRA_COLUMNS_BY_VERSION = {1: {"relispopulated", "rolpassword"}, VERSION: set()}
"""Version → the columns that its digests cover, although `without` names them."""


class RecordedSchema(NamedTuple):
    """The schema in a file, and the versions that their digests may have."""

    databases: dict[str, Definitions]
    versions: tuple[int, ...]


class _Catalog(NamedTuple):
    """A catalog `x`. `owner` and `key` give the class and OID of a row's object; `without` lists ignored columns."""

    catalog: str
    owner_class: str = ""
    owner_oid: str = "oid"
    ignored_columns: str = ""
    builtin_condition: str = ""
    """The condition under which a row of a built-in object counts too."""
    condition: str = "true"


_CONSTRAINT_OWNER = "CASE WHEN x.conrelid <> 0 THEN 'pg_class'::regclass ELSE 'pg_type'::regclass END"
_STANDALONE_CATALOGS = (
    "pg_am", "pg_cast", "pg_collation", "pg_conversion", "pg_default_acl", "pg_event_trigger", "pg_foreign_data_wrapper",
    "pg_foreign_server", "pg_opclass", "pg_operator", "pg_opfamily", "pg_transform", "pg_ts_config", "pg_ts_dict",
    "pg_ts_parser", "pg_ts_template", "pg_user_mapping",
)  # fmt: skip
_ALTERABLE_CATALOGS = ("pg_extension", "pg_language", "pg_namespace")
"""Catalogs in which the rows that come with PostgreSQL can be altered too, such as that of the schema public."""
_DATABASE_CATALOGS = (
    _Catalog(
        "pg_class",
        ignored_columns="relpages reltuples relallvisible relallfrozen relfilenode reltoastrelid relfrozenxid relminmxid "
        "relhasindex relhasrules relhastriggers relhassubclass relispopulated",
        builtin_condition="x.relacl IS NOT NULL",
    ),
    _Catalog(
        "pg_attribute",
        "pg_class",
        "attrelid",
        "atthasmissing attmissingval",
        builtin_condition="x.attacl IS NOT NULL",
        condition="x.attrelid NOT IN (SELECT indexrelid FROM pg_index)",  # a rebuilt index has others than a new one
    ),
    _Catalog("pg_attrdef", "pg_class", "adrelid"),
    _Catalog("pg_constraint", _CONSTRAINT_OWNER, "x.conrelid::bigint + x.contypid::bigint", "conindid"),
    _Catalog("pg_foreign_table", "pg_class", "ftrelid"),
    _Catalog("pg_index", "pg_class", "indexrelid", "indexrelid indcheckxmin"),
    _Catalog("pg_inherits", "pg_class", "inhrelid"),
    _Catalog("pg_partitioned_table", "pg_class", "partrelid"),
    _Catalog("pg_policy", "pg_class", "polrelid"),
    _Catalog("pg_rewrite", "pg_class", "ev_class"),
    _Catalog("pg_sequence", "pg_class", "seqrelid"),
    _Catalog("pg_statistic_ext", "pg_class", "stxrelid"),
    _Catalog("pg_trigger", "pg_class", "tgrelid", "tgconstrindid"),
    _Catalog("pg_type", builtin_condition="x.typacl IS NOT NULL"),
    _Catalog("pg_enum", "pg_type", "enumtypid"),
    _Catalog("pg_range", "pg_type", "rngtypid"),
    _Catalog("pg_proc", builtin_condition="x.proacl IS NOT NULL"),
    _Catalog("pg_aggregate", "pg_proc", "aggfnoid"),
    _Catalog("pg_amop", "pg_opfamily", "amopfamily"),
    _Catalog("pg_amproc", "pg_opfamily", "amprocfamily"),
    *map(_Catalog, _STANDALONE_CATALOGS),
    *(_Catalog(each, builtin_condition="true") for each in _ALTERABLE_CATALOGS),
    _Catalog("pg_ts_config_map", "pg_ts_config", "mapcfg"),
    _Catalog("pg_publication", condition=f"x.pubname <> '{PUBLICATION}'"),
    _Catalog(
        "pg_publication_rel",
        "pg_publication",
        "prpubid",
        condition=f"x.prpubid NOT IN (SELECT oid FROM pg_publication WHERE pubname = '{PUBLICATION}')",
    ),
    _Catalog("pg_description", "x.classoid", "objoid"),
)
_SHARED_CATALOGS = (
    _Catalog("pg_authid", ignored_columns="rolpassword", builtin_condition="true"),
    _Catalog("pg_auth_members", "pg_authid", "member", builtin_condition="true"),
    _Catalog("pg_database", ignored_columns="datfrozenxid datminmxid", builtin_condition="true"),
    _Catalog("pg_tablespace", builtin_condition="true"),
    _Catalog(
        "pg_db_role_setting",
        "CASE WHEN x.setrole <> 0 THEN 'pg_authid'::regclass ELSE 'pg_database'::regclass END",
        "CASE WHEN x.setrole <> 0 THEN x.setrole ELSE x.setdatabase END",
        builtin_condition="true",
    ),
)
"""Not pg_publication_namespace and the like, which only some versions have: an upgrade needs no publications but its own."""

_DIGESTS = """
SELECT concat_ws(' ', o.type, o.identity), digest
FROM (SELECT class, object, md5(string_agg(row, '' ORDER BY catalog, row)) AS digest FROM ({parts}) p GROUP BY 1, 2) d,
     pg_identify_object(class, object, 0) o
WHERE o.identity IS NOT NULL AND concat(o.schema, o.identity) !~ '^"?pg_(toast|temp)'"""
"""An object that is dropped meanwhile has no identity."""


def _row_digests_query(part: _Catalog, version: int) -> str:
    """Returns the query for the digest of each row of one catalog, with the object that owns the row."""
    owner = part.owner_class if "x." in part.owner_class else f"'{part.owner_class or part.catalog}'::regclass"
    key = part.owner_oid if "x." in part.owner_oid else f"x.{part.owner_oid}"
    where = f"{key}::bigint >= {_FIRST_USER_OID}" + (f" OR {part.builtin_condition}" if part.builtin_condition else "")
    left_out = "{" + ",".join(("oid", *sorted(set(part.ignored_columns.split()) - _EXTRA_COLUMNS_BY_VERSION[version]))) + "}"
    return (
        f"SELECT '{part.catalog}' AS catalog, ({owner})::oid AS class, ({key})::bigint::oid AS object, "
        f"md5((to_jsonb(x) - '{left_out}'::text[])::text) AS row FROM {part.catalog} x WHERE ({where}) AND {part.condition}"
    )


def _object_digests_query(parts: Iterable[_Catalog], version: int) -> str:
    return _DIGESTS.format(parts=" UNION ALL ".join(_row_digests_query(part, version) for part in parts))


_STAMP = "SELECT " + ", ".join(
    f"(SELECT (count(*), sum(xmin::text::bigint))::text FROM {catalog})"
    for catalog in sorted({part.catalog for part in (*_DATABASE_CATALOGS, *_SHARED_CATALOGS)})
)


def read_database(conn: Connection, until: Instant, version: int = VERSION) -> Definitions:
    """The schema of a database. Raises ServerError."""
    return dict(conn.rows(_object_digests_query(_DATABASE_CATALOGS, version), None, until))


def read_globals(conn: Connection, until: Instant, version: int = VERSION) -> Definitions:
    """The schema of roles, databases and tablespaces. Raises ServerError."""
    return dict(conn.rows(_object_digests_query(_SHARED_CATALOGS, version), None, until))


def read_all(sessions: Iterable[tuple[str, Connection]], until: Instant, version: int = VERSION) -> dict[str, Definitions]:
    """The schema of each database, and under "" that of the whole cluster. Raises ServerError."""
    schemas: dict[str, Definitions] = {}
    for name, conn in sessions:
        schemas[name] = read_database(conn, until, version)
        if "" not in schemas:
            schemas[""] = read_globals(conn, until, version)
    return schemas


def dumps(databases: Mapping[str, Definitions]) -> str:
    """The text of a file with this schema."""
    return file_versions.dumps(databases, VERSION)


def loads(path: object, text: str) -> RecordedSchema:
    """The schema in the text of a file. Raises ServerError if a later release wrote it."""
    file_versions.check_text(path, text, VERSION)
    databases: dict[str, Definitions] = json.loads(text)
    named = tuple(
        version for version in _EXTRA_COLUMNS_BY_VERSION if databases.pop(file_versions.key(version), None) is not None
    )
    return RecordedSchema(databases, named or (2, 1))  # both were written before the file named its version


def read_stamp(conn: Connection, until: Instant) -> tuple[object, ...]:
    """Returns a value that changes with every change of the schema, and with some others. It is quick to read.

    A new or changed row has a new xmin, and a deleted one is no longer counted. Raises ServerError.
    """
    return conn.row(_STAMP, None, until)


def changed_objects(before: Definitions, now: Definitions) -> tuple[str, ...]:
    """The objects that were created, altered or dropped in between."""
    return tuple(sorted(name for name in before.keys() | now.keys() if before.get(name) != now.get(name)))


def require_unchanged(
    recorded: RecordedSchema,
    sessions: Callable[[], Iterable[tuple[str, Connection]]],
    until: Instant,
    hint: str = REQUEST_AGAIN,
) -> None:
    """Raises ServerError with the objects whose definitions in the databases of `sessions` differ from the recorded ones."""
    differences = []
    for version in recorded.versions:
        differences.append(_changes_in_all_databases(recorded.databases, read_all(sessions(), until, version)))
        if not differences[-1]:
            return
    fewest = min(differences, key=len)  # by the wrong version every table and role differs
    more = f", and {len(fewest) - _MAX_NAMED} more" if len(fewest) > _MAX_NAMED else ""
    raise ServerError(
        "the schema has changed, and the other version does not have the changes",
        detail=", ".join(fewest[:_MAX_NAMED]) + more,
        hint=hint,
    )


def _changes_in_all_databases(known: dict[str, Definitions], now: dict[str, Definitions]) -> list[str]:
    return [
        f"{each} in {database}" if database else each
        for database in sorted(known | now)
        for each in changed_objects(known.get(database, {}), now.get(database, {}))
    ]
