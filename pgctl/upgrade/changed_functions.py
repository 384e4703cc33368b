"""This module lists the functions whose results a major version changes, and finds the indexes and columns that use them.

pg_upgrade keeps every index as it is. So a query that computes a key in the new way would miss the rows whose keys were
computed in the old way. The module does no I/O.

Source: the release notes of PostgreSQL 14 to 19. They omit some changes, so the results of the immutable functions were also
compared on 13, 15, 17, 18 and 19.
"""

from collections.abc import Container
from typing import NamedTuple

from pgctl.upgrade.objects import IS_USER_RELATION, QUALIFIED_NAME

_EVERY_VERSION = range(14, 99)


class _Change(NamedTuple):
    versions: Container[int]
    """The major versions that bring the change."""
    pattern: str
    """This regular expression finds the functions or operator classes in a definition."""
    providers: str = "cib"
    """The locale providers with which it matters: c is libc, i is ICU, and b is builtin."""


_CHANGES = (
    # Each version knows more of Unicode, which also moves the borders of words. 18 and 19 have other stemmers too.
    _Change(_EVERY_VERSION, r'\m((jsonb?_)?to_tsvector|\w*to_tsquery|ts_lexize)"?\s*\('),
    _Change(_EVERY_VERSION, r'\m(unaccent|normalize|unicode_assigned)"?\s*\(|\mnormalized\M'),
    _Change(_EVERY_VERSION, r'\m(lower|upper|initcap|casefold|regexp_\w+)"?\s*\(|\milike\M| !?~(~?\*)? ', providers="b"),
    _Change(_EVERY_VERSION, r"\mcitext_(pattern_)?ops\M", providers="b"),
    _Change((14,), r"\mextract\s*\("),  # it returns a numeric
    _Change((14,), r"(?c)\\[DW]|\(\^.*\\[1-9]"),  # these classes and back-references of regular expressions match more
    _Change((15,), r"\d\.\d+ *(year|decade|centur|millenni)"),  # such an interval is rounded to the nearest month
    _Change((16,), r'\mpow(er)?"?\s*\(| \^ '),  # a numeric power has more digits
    _Change((18, 19), r"\m(gin|gist)_trgm_ops\M|\mgist__?ltree_ops\M|\mshow_trgm\M", providers="ib"),
    _Change((19,), r'\m(soundex|d?metaphone|dmetaphone_alt|daitch_mokotoff)"?\s*\('),
    _Change((19,), r"\mjson_array\s*\(\s*select\M"),  # without rows it is an empty array, and no longer NULL
)

# This query is completed by `_using`. `roots` are the objects to check, each with its definition, the collations that it
# uses, and the catalog entry that depends on its functions. `texts` adds the text of each function that a root calls,
# directly or through others. pg_depend does not know what a function's text calls, so those are found by their names.
_TEXTS = """
WITH RECURSIVE roots (name, class, object, collations, definition) AS ({roots}),
calls (name, function) AS (
  SELECT name, refobjid FROM roots JOIN pg_depend ON (classid, objid) = (class, object) AND refclassid = 'pg_proc'::regclass
  UNION SELECT name, q.oid FROM calls JOIN pg_proc p ON p.oid = function AND p.prokind = 'f', pg_proc q
  WHERE q.oid >= 16384 AND q.provolatile <> 'v'
    AND strpos(lower(translate(pg_get_functiondef(p.oid), '" ', '')), lower(q.proname) || '(') > 0),
texts (name, text) AS (
  SELECT name, definition FROM roots
  UNION ALL SELECT name, pg_get_functiondef(oid) FROM calls JOIN pg_proc ON oid = function AND prokind = 'f'),
providers (name, provider) AS (
  SELECT name, coalesce(to_jsonb(d) ->> 'datlocprovider', 'c') FROM roots, pg_database d WHERE datname = current_database()
  UNION SELECT name, collprovider::text FROM roots JOIN pg_collation l ON l.oid = ANY (collations) AND collprovider = 'b')
SELECT name FROM texts JOIN providers USING (name) WHERE {condition}"""
_INDEX_ROOTS = f"""SELECT c.oid, c.tableoid, c.oid, i.indcollation::oid[], concat_ws(' ', pg_get_expr(indexprs, indrelid),
    pg_get_expr(indpred, indrelid), (SELECT string_agg(opcname, ' ') FROM pg_opclass WHERE oid = ANY (indclass::oid[])))
  FROM pg_class c JOIN pg_index i ON i.indexrelid = c.oid
  WHERE c.relkind = 'i' AND c.relpersistence <> 't' AND c.relname !~ '_cc(new|old)[0-9]*$' AND {IS_USER_RELATION}"""
"""An index whose name ends like that is left of a REINDEX CONCURRENTLY."""
_COLUMN_NAME = f"quote_ident(a.attname) || ' of ' || {QUALIFIED_NAME}"
_COLUMNS = f"""SELECT {_COLUMN_NAME}, 'pg_attrdef'::regclass::oid, f.oid, ARRAY[a.attcollation],
    concat_ws(' ', pg_get_expr(f.adbin, f.adrelid), CASE WHEN t.typname ~ '^_?ts(vector|query)$' THEN 'to_tsvector(' END)
  FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid JOIN pg_type t ON t.oid = a.atttypid
  LEFT JOIN pg_attrdef f ON (f.adrelid, f.adnum, a.attgenerated) = (a.attrelid, a.attnum, 's')
  WHERE c.relkind IN ('r', 'm') AND c.relpersistence <> 't' AND {IS_USER_RELATION}"""
_COLUMN_ROOTS = f"""{_COLUMNS} AND (f.oid IS NOT NULL OR t.typname ~ '^_?ts(vector|query)$')
  UNION ALL SELECT 'the partition key of ' || {QUALIFIED_NAME}, c.tableoid, c.oid, partcollation::oid[],
    pg_get_partkeydef(c.oid) FROM pg_class c JOIN pg_partitioned_table ON partrelid = c.oid"""
"""The stored generated columns, the columns of text search, which the application has filled by those functions, and the
partition keys, by which each row has got its partition."""
_COMPARED_COLUMN_ROOTS = f"{_COLUMNS} AND f.oid IS NOT NULL AND c.relpersistence = 'p' AND t.oid <> 'tsvector'::regtype"
"""The generated columns that a live upgrade compares (`postgresql/rows.py`). Its subscriber computes them itself."""


def _using(roots: str, former: int, to: int) -> str:
    """Returns the query for the names of those `roots` that use a function which changes between the two versions."""
    changes = [change for change in _CHANGES if any(major in change.versions for major in range(former + 1, to + 1))]
    conditions = [f"(strpos('{change.providers}', provider) > 0 AND text ~* $${change.pattern}$$)" for change in changes]
    return _TEXTS.format(roots=roots, condition=" OR ".join(conditions) or "false")


def _affected_indexes(former: int, to: int) -> str:
    return f"c.oid = indexrelid AND indexrelid IN ({_using(_INDEX_ROOTS, former, to)})"


def indexes_query(former: int, to: int) -> str:
    """Returns the query for each index that the upgrade must rebuild, with the bytes of its table."""
    size = "(SELECT relpages * current_setting('block_size')::bigint FROM pg_class WHERE oid = indrelid)"
    return f"SELECT {QUALIFIED_NAME}, {size} FROM pg_class c, pg_index WHERE {_affected_indexes(former, to)} ORDER BY 1"


def columns_query(former: int, to: int) -> str:
    """Returns the query for each column whose stored values the new version would compute differently."""
    return _columns_using(_COLUMN_ROOTS, former, to)


def compared_columns_query(former: int, to: int) -> str:
    """Returns the query for each generated column by which the rows of the two versions may differ in a live upgrade."""
    return _columns_using(_COMPARED_COLUMN_ROOTS, former, to)


def _columns_using(roots: str, former: int, to: int) -> str:
    return f"SELECT DISTINCT name, '' FROM ({_using(roots, former, to)}) columns ORDER BY 1"


def invalidation(former: int, to: int) -> str:
    """Returns the statement that marks these indexes as invalid. Writes then still maintain them, but no query uses them."""
    return f"UPDATE pg_index SET indisvalid = false FROM pg_class c WHERE {_affected_indexes(former, to)}"


def invalidated_query(to: int) -> str:
    """Returns the query for each index that still waits for its rebuild, and whether that can be done CONCURRENTLY.

    Unique indexes come first, because INSERT ON CONFLICT needs them.
    """
    return f"""SELECT {QUALIFIED_NAME}, NOT indisexclusion FROM pg_class c, pg_index
WHERE NOT indisvalid AND indisready AND {_affected_indexes(0, to)} ORDER BY indisunique DESC, 1"""
