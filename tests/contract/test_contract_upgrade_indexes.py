"""The indexes and columns whose functions a major version changes are found, on a real server."""

from pathlib import Path

import pytest

from pgctl.upgrade import changed_functions
from pgctl.upgrade.postgresql import rows
from tests.contract.logical_servers import open_on
from tests.contract.pg_fixtures import member, soon

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]

SCHEMA = """
SET search_path = public; CREATE EXTENSION pg_trgm; CREATE EXTENSION unaccent;
CREATE FUNCTION words(text) RETURNS tsvector IMMUTABLE LANGUAGE sql AS $$SELECT to_tsvector('english', $1)$$;
CREATE FUNCTION all_words(text) RETURNS tsvector IMMUTABLE LANGUAGE plpgsql AS $$BEGIN RETURN public.words($1); END$$;
CREATE FUNCTION plain(text) RETURNS text IMMUTABLE LANGUAGE sql AS $$SELECT public.unaccent('public.unaccent', $1)$$;
CREATE TABLE docs (id int PRIMARY KEY, body text, filled tsvector, twice int GENERATED ALWAYS AS (id * 2) STORED,
  bare text GENERATED ALWAYS AS (plain(body)) STORED, made tsvector GENERATED ALWAYS AS (words(body)) STORED);
CREATE INDEX direct ON docs USING gin (to_tsvector('english', body));
CREATE INDEX nested ON docs USING gin (all_words(body));
CREATE INDEX partial ON docs (id) WHERE to_tsvector('english', body) @@ 'added';
CREATE UNIQUE INDEX unaccented ON docs (plain(body));
CREATE INDEX stored ON docs USING gin (filled); CREATE INDEX lowered ON docs (lower(body));
CREATE INDEX trigrams ON docs USING gin (body gin_trgm_ops);
RESET search_path
"""
RARE_SCHEMA = r"""
SET search_path = public; CREATE EXTENSION fuzzystrmatch;
CREATE FUNCTION year(date) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT extract(year FROM $1)::int';
CREATE FUNCTION due(date) RETURNS timestamp IMMUTABLE LANGUAGE sql AS $$SELECT $1 + interval '1.99 years'$$;
CREATE TABLE things (day date, body text, rate numeric, squared numeric GENERATED ALWAYS AS (rate ^ 2) STORED);
CREATE INDEX yearly ON things (year(day)); CREATE INDEX overdue ON things (due(day));
CREATE INDEX digits ON things (body) WHERE body ~ '\d'; CREATE INDEX no_digits ON things (body) WHERE body ~ '\D';
CREATE TABLE names (name text) PARTITION BY LIST (soundex(name));
RESET search_path
"""


def test_only_what_the_versions_change_is_found_and_kept_from_queries(tmp_path: Path, pg_bindir: Path) -> None:
    with member(tmp_path, "alpha", pg_bindir) as alpha, open_on(alpha.bootstrap())("") as conn:

        def names(query: str) -> list[str]:
            return [name.replace("public.", "") for name, _ in conn.rows(query, None, soon())]

        conn.rows(SCHEMA, None, soon())
        assert names(changed_functions.indexes_query(15, 17)) == ["direct", "nested", "partial", "unaccented"]
        assert names(changed_functions.columns_query(15, 17)) == ["bare of docs", "filled of docs", "made of docs"]
        assert names(changed_functions.compared_columns_query(15, 17)) == ["bare of docs"]
        assert [table.generated_columns for table in rows.relations(conn, soon())] == ["twice, bare"]
        conn.rows(changed_functions.invalidation(15, 19), None, soon())
        assert names(changed_functions.invalidated_query(19)) == ["unaccented", "direct", "nested", "partial"]
        conn.rows("REINDEX INDEX CONCURRENTLY public.direct", None, soon())
        assert "direct" not in names(changed_functions.invalidated_query(19))
        conn.rows(f"DROP TABLE public.docs; {RARE_SCHEMA}", None, soon())
        assert names(changed_functions.indexes_query(13, 14)) == ["no_digits", "yearly"]
        assert names(changed_functions.indexes_query(14, 19)) == ["overdue"]
        assert names(changed_functions.columns_query(15, 17)) == ["squared of things"]
        assert names(changed_functions.compared_columns_query(15, 17)) == ["squared of things"]
        assert names(changed_functions.compared_columns_query(17, 19)) == []
        assert names(changed_functions.columns_query(17, 19)) == ["the partition key of names"]
