"""A rollback compares the schema with digests that an earlier release may have recorded."""

import json
from pathlib import Path

import pytest

from pgctl.postgresql import pg_options
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection
from pgctl.primitives import file_versions
from pgctl.primitives.errors import ServerError
from pgctl.upgrade.postgresql import definitions
from tests.contract.pg_fixtures import CLOCK, DYNAMIC, member, soon

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]

RELEASED = Path(__file__).parents[1] / "released"


def recorded_by(release, conn):
    def digests(of):
        return dict(conn.rows((RELEASED / release / f"definitions-of-{of}.sql").read_text(), None, soon()))

    return {"postgres": digests("database"), "": digests("cluster")}


def test_digests_of_every_release_show_a_change_and_nothing_else(tmp_path, pg_bindir):
    with member(tmp_path, "alpha", pg_bindir) as alpha:
        alpha.bootstrap().sql("CREATE TABLE public.t (n int); CREATE TABLE public.other (n int)")
        options = pg_options.merge(alpha.section.local, DYNAMIC)
        with connection.local(Instance(alpha.section, "test", "alpha", CLOCK, {}, options=options), "test", soon()) as conn:
            first, second = (recorded_by(release, conn) for release in ("format-2", "format-3"))
            assert first != second
            texts = (json.dumps(first), json.dumps(second), file_versions.dumps(second, 2))
            texts += (definitions.dumps(definitions.read_all([("postgres", conn)], soon())),)

            def compare(text):
                definitions.require_unchanged(definitions.loads("file", text), lambda: [("postgres", conn)], soon())

            for text in texts:
                compare(text)
            alpha.sql("ALTER TABLE public.t ADD note text")
            for text in texts:
                with pytest.raises(ServerError, match="the schema has changed") as caught:
                    compare(text)
                assert caught.value.detail == "table public.t in postgres"
