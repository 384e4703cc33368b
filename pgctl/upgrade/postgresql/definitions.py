"""This module detects schema changes during a live upgrade, because logical replication does not replicate DDL.

Before the standby's copy of the data is upgraded, it still has the serving server's version. At that time pgctl records a
digest of each object's rows in the system catalogs. Later it computes the same digests on the serving server, and compares
them. Each row counts for the object that *owns* it: a column's row, for example, counts for its table.

The digests skip what maintenance changes, such as statistics and file numbers, and what `unreplicated` copies. Temporary
objects are ignored. So are built-in objects, except those that can be granted or altered.

Digests are kept in a file for as long as a rollback is possible, and pgctl may be updated meanwhile. So any change to what
they cover needs a new `VERSION`, and the digests of earlier versions must remain computable.

Source: PostgreSQL 17, 53 System Catalogs, and 9.27.5 Object Information and Addressing Functions.
"""

import json
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

from pgctl.model.server import agent_files
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives import file_versions
from pgctl.primitives.units import Instant
from pgctl.upgrade.postgresql.publisher import PUBLICATION
from pgctl.upgrade.postgresql.sessions import Difference

_MAX_CHANGES_SHOWN = 5
REQUEST_AGAIN = "Request the upgrade again, and run no DDL meanwhile."
_FIRST_USER_OID = 16384
"""The first OID of user objects."""

Definitions = Mapping[str, str]
"""Object, such as `table public.t`, → a digest of its whole definition."""

VERSION = agent_files.SCHEMA.version
"""The version of the digests that this release records."""
_EXTRA_COLUMNS_BY_VERSION = {1: {"relispopulated", "rolpassword"}, 2: set(), VERSION: set()}
"""Version of the digests → the columns that it covers although they are among a catalog's `ignored_columns`.

Version 1 still covered two columns that the present version ignores.
"""
_VERSIONS_OF_UNMARKED_FILES = (2, 1)
"""Releases of pgctl wrote digests of both these versions before the file began to name its version."""


class RecordedSchema(NamedTuple):
    """This is a schema as it was read from a file."""

    databases: dict[str, Definitions]
    """The objects of each database. The key "" holds the global objects: roles, databases and tablespaces."""
    versions: tuple[int, ...]
    """The versions that the digests may have. There are several if the file does not name one."""


class _Catalog(NamedTuple):
    """This says how the rows of one system catalog enter the digests. In its SQL fragments the catalog is called `x`."""

    catalog: str
    owner_class: str = ""
    """The catalog of the object that owns a row, as a name or an expression. Empty if each row is an object itself."""
    owner_oid: str = "oid"
    """The column or expression with the OID of that object."""
    ignored_columns: str = ""
    """The columns that the digest leaves out, separated by spaces."""
    builtin_condition: str = ""
    """The condition under which a row of a built-in object counts too."""
    condition: str = "true"
    """The condition that every row must meet to count."""
    since_version: int = 1
    """The first version of the digests that covers the catalog."""
    since_major: int = 0
    """The first major version of PostgreSQL that has it."""


_CONSTRAINT_OWNER = "CASE WHEN x.conrelid <> 0 THEN 'pg_class'::regclass ELSE 'pg_type'::regclass END"
_PLAIN_CATALOGS = (
    "pg_am", "pg_cast", "pg_collation", "pg_conversion", "pg_default_acl", "pg_event_trigger", "pg_foreign_data_wrapper",
    "pg_foreign_server", "pg_opclass", "pg_operator", "pg_opfamily", "pg_transform", "pg_ts_config", "pg_ts_dict",
    "pg_ts_parser", "pg_ts_template", "pg_user_mapping",
)  # fmt: skip
"""Catalogs that need no special treatment: each row is an object itself, and all its columns count."""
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
        owner_class="pg_class",
        owner_oid="attrelid",
        ignored_columns="atthasmissing attmissingval",
        builtin_condition="x.attacl IS NOT NULL",
        condition="x.attrelid NOT IN (SELECT indexrelid FROM pg_index)",  # REINDEX changes these rows of an index
    ),
    _Catalog("pg_attrdef", owner_class="pg_class", owner_oid="adrelid"),
    # A constraint belongs to a table or to a domain. The other OID is 0, so the sum is the owner's.
    _Catalog(
        "pg_constraint",
        owner_class=_CONSTRAINT_OWNER,
        owner_oid="x.conrelid::bigint + x.contypid::bigint",
        ignored_columns="conindid",
    ),
    _Catalog("pg_foreign_table", owner_class="pg_class", owner_oid="ftrelid"),
    _Catalog("pg_index", owner_class="pg_class", owner_oid="indexrelid", ignored_columns="indexrelid indcheckxmin"),
    _Catalog("pg_inherits", owner_class="pg_class", owner_oid="inhrelid"),
    _Catalog("pg_partitioned_table", owner_class="pg_class", owner_oid="partrelid"),
    _Catalog("pg_policy", owner_class="pg_class", owner_oid="polrelid"),
    _Catalog("pg_rewrite", owner_class="pg_class", owner_oid="ev_class"),
    _Catalog("pg_sequence", owner_class="pg_class", owner_oid="seqrelid"),
    _Catalog("pg_statistic_ext", owner_class="pg_class", owner_oid="stxrelid"),
    _Catalog("pg_trigger", owner_class="pg_class", owner_oid="tgrelid", ignored_columns="tgconstrindid"),
    _Catalog("pg_type", builtin_condition="x.typacl IS NOT NULL"),
    _Catalog("pg_enum", owner_class="pg_type", owner_oid="enumtypid"),
    _Catalog("pg_range", owner_class="pg_type", owner_oid="rngtypid"),
    _Catalog("pg_proc", builtin_condition="x.proacl IS NOT NULL"),
    _Catalog("pg_aggregate", owner_class="pg_proc", owner_oid="aggfnoid"),
    _Catalog("pg_amop", owner_class="pg_opfamily", owner_oid="amopfamily"),
    _Catalog("pg_amproc", owner_class="pg_opfamily", owner_oid="amprocfamily"),
    *map(_Catalog, _PLAIN_CATALOGS),
    *(_Catalog(catalog, builtin_condition="true") for catalog in _ALTERABLE_CATALOGS),
    _Catalog("pg_ts_config_map", owner_class="pg_ts_config", owner_oid="mapcfg"),
    _Catalog("pg_publication", condition=f"x.pubname <> '{PUBLICATION}'"),
    _Catalog(
        "pg_publication_rel",
        owner_class="pg_publication",
        owner_oid="prpubid",
        condition=f"x.prpubid NOT IN (SELECT oid FROM pg_publication WHERE pubname = '{PUBLICATION}')",
    ),
    _Catalog("pg_description", owner_class="x.classoid", owner_oid="objoid"),
    _Catalog("pg_seclabel", owner_class="x.classoid", owner_oid="objoid", since_version=3),
    _Catalog("pg_publication_namespace", owner_class="pg_publication", owner_oid="pnpubid", since_version=3, since_major=15),
    # This is all that ALTER SEQUENCE OWNED BY and ALTER EXTENSION ADD change.
    _Catalog(
        "pg_depend",
        owner_class="x.classid",
        owner_oid="objid",
        condition="(x.deptype = 'e' OR x.classid = 'pg_class'::regclass AND x.objid IN (SELECT seqrelid FROM pg_sequence))",
        since_version=3,
    ),
)
"""These hold the objects of one database."""
_SHARED_CATALOGS = (
    _Catalog("pg_authid", ignored_columns="rolpassword", builtin_condition="true"),
    _Catalog("pg_auth_members", owner_class="pg_authid", owner_oid="member", builtin_condition="true"),
    _Catalog("pg_database", ignored_columns="datfrozenxid datminmxid", builtin_condition="true"),
    _Catalog("pg_tablespace", builtin_condition="true"),
    _Catalog("pg_parameter_acl", since_version=3, since_major=15),
    _Catalog("pg_shdescription", owner_class="x.classoid", owner_oid="objoid", since_version=3),
    _Catalog("pg_shseclabel", owner_class="x.classoid", owner_oid="objoid", since_version=3),
    # A setting belongs to its role, or to its database if it holds for all roles.
    _Catalog(
        "pg_db_role_setting",
        owner_class="CASE WHEN x.setrole <> 0 THEN 'pg_authid'::regclass ELSE 'pg_database'::regclass END",
        owner_oid="CASE WHEN x.setrole <> 0 THEN x.setrole ELSE x.setdatabase END",
        builtin_condition="true",
    ),
)
"""These hold the global objects."""

_DIGESTS = """
SELECT concat_ws(' ', o.type, o.identity), digest
FROM (SELECT class, object, md5(string_agg(row, '' ORDER BY catalog, row)) AS digest FROM ({parts}) p GROUP BY 1, 2) d,
     pg_identify_object(class, object, 0) o
WHERE o.identity IS NOT NULL AND concat(o.schema, o.identity) !~ '^"?pg_(toast|temp)'"""
"""Returns each object's name and digest. `{parts}` is the union of the queries that `_row_digests_query` makes.

It skips TOAST tables, temporary objects, and an object that is dropped meanwhile, whose identity is NULL.
"""


def _row_digests_query(source: _Catalog, version: int) -> str:
    """Returns the query for the digest of each row of one catalog, with the object that owns the row."""
    if _is_expression(source.owner_class):
        owner_class = source.owner_class
    else:
        owner_class = f"'{source.owner_class or source.catalog}'::regclass"
    owner_oid = source.owner_oid if _is_expression(source.owner_oid) else f"x.{source.owner_oid}"
    is_relevant = f"{owner_oid}::bigint >= {_FIRST_USER_OID}"
    if source.builtin_condition:
        is_relevant += f" OR {source.builtin_condition}"
    ignored_columns = sorted(set(source.ignored_columns.split()) - _EXTRA_COLUMNS_BY_VERSION[version])
    ignored_array = "{" + ",".join(("oid", *ignored_columns)) + "}"
    return (
        f"SELECT '{source.catalog}' AS catalog, ({owner_class})::oid AS class, ({owner_oid})::bigint::oid AS object, "
        f"md5((to_jsonb(x) - '{ignored_array}'::text[])::text) AS row FROM {source.catalog} x "
        f"WHERE ({is_relevant}) AND {source.condition}"
    )


def _is_expression(fragment: str) -> bool:
    """Returns whether the fragment is an SQL expression over the catalog `x`, and not a bare name."""
    return "x." in fragment


def _covered(sources: Iterable[_Catalog], conn: Connection, version: int) -> list[_Catalog]:
    """Returns those of the catalogs that the session's server has, and that this version of the digests covers."""
    major = conn.server_version // 10000
    return [source for source in sources if source.since_version <= version and source.since_major <= major]


def _read_digests(sources: Iterable[_Catalog], conn: Connection, until: Instant, version: int) -> Definitions:
    """Returns the name and digest of each object that owns rows in these catalogs."""
    parts = " UNION ALL ".join(_row_digests_query(source, version) for source in _covered(sources, conn, version))
    return dict(conn.rows(_DIGESTS.format(parts=parts), None, until))


def read_database(conn: Connection, until: Instant, version: int = VERSION) -> Definitions:
    """Returns the digests of the objects in the session's database. Raises ServerError."""
    return _read_digests(_DATABASE_CATALOGS, conn, until, version)


def read_globals(conn: Connection, until: Instant, version: int = VERSION) -> Definitions:
    """Returns the digests of the roles, databases, tablespaces and rights on parameters. Raises ServerError."""
    return _read_digests(_SHARED_CATALOGS, conn, until, version)


def read_all(sessions: Iterable[tuple[str, Connection]], until: Instant, version: int = VERSION) -> dict[str, Definitions]:
    """Returns the digests of each database, and under the key "" those of the global objects. Raises ServerError."""
    schemas: dict[str, Definitions] = {}
    for name, conn in sessions:
        schemas[name] = read_database(conn, until, version)
        if "" not in schemas:
            schemas[""] = read_globals(conn, until, version)
    return schemas


def dumps(databases: Mapping[str, Definitions]) -> str:
    """Returns the text of a file that records this schema."""
    return file_versions.dumps(databases, VERSION)


def loads(path: object, text: str) -> RecordedSchema:
    """Parses the text that `dumps` has made. Raises ServerError, which names `path`, if a later release wrote it."""
    file_versions.check_text(path, text, VERSION)
    databases: dict[str, Definitions] = json.loads(text)
    # The file names its version by one more key beside the databases, which is removed here.
    named_versions = []
    for version in _EXTRA_COLUMNS_BY_VERSION:
        if databases.pop(file_versions.key(version), None) is not None:
            named_versions.append(version)
    return RecordedSchema(databases, versions=tuple(named_versions) or _VERSIONS_OF_UNMARKED_FILES)


def read_stamp(conn: Connection, until: Instant) -> tuple[object, ...]:
    """Returns a value that changes with every change of the schema, and with some others. It is quick to read.

    A new or changed row has a new xmin, and a deleted one is no longer counted. Raises ServerError.
    """
    sources = _covered((*_DATABASE_CATALOGS, *_SHARED_CATALOGS), conn, VERSION)
    sums = (f"(SELECT (count(*), sum(xmin::text::bigint))::text FROM {source.catalog})" for source in sources)
    return conn.row(f"SELECT {', '.join(sums)}", None, until)


def changed_objects(before: Definitions, now: Definitions) -> tuple[str, ...]:
    """Returns the names of the objects that were created, altered or dropped between the two readings."""
    return tuple(sorted(name for name in before.keys() | now.keys() if before.get(name) != now.get(name)))


def require_unchanged(
    recorded: RecordedSchema,
    open_sessions: Callable[[], Iterable[tuple[str, Connection]]],
    until: Instant,
    hint: str = REQUEST_AGAIN,
) -> None:
    """Raises Difference, which names the changed objects, if a server's schema differs from the recorded one.

    `open_sessions` yields each database of that server with a session. It is called once for each version of the digests.
    """
    changes_by_version = []
    for version in recorded.versions:
        changes = _changes_in_all_databases(recorded.databases, read_all(open_sessions(), until, version))
        if not changes:
            return
        changes_by_version.append(changes)
    # With the wrong version every table and role differs, so the shortest list is the true one.
    changes = min(changes_by_version, key=len)
    more = f", and {len(changes) - _MAX_CHANGES_SHOWN} more" if len(changes) > _MAX_CHANGES_SHOWN else ""
    raise Difference(
        "the schema has changed, and the other version does not have the changes",
        detail=", ".join(changes[:_MAX_CHANGES_SHOWN]) + more,
        hint=hint,
    )


def _changes_in_all_databases(before: dict[str, Definitions], now: dict[str, Definitions]) -> list[str]:
    """Returns the changed objects, such as `table public.t in shop`. A global object is named without a database."""
    return [
        f"{name} in {database}" if database else name
        for database in sorted(before | now)
        for name in changed_objects(before.get(database, {}), now.get(database, {}))
    ]
