"""SQL is refused only for what its statements say, and not for what its comments and strings contain."""

import pytest

from pgctl.model.server import sql_scripts


@pytest.mark.parametrize(
    ("sql", "words"),
    [
        ("SELECT 1;\0SELECT 2", "NUL"),
        ("", "no statement"),
        (" ; -- a\n/* b /* c */ d */;", "no statement"),
        ("copy t to stdout", "pgctl psql"),
        ("SELECT 1; /* a */ COPY (SELECT ';' FROM t)\nTO STDOUT (FORMAT csv)", "pgctl psql"),
        ("COPY t (a) FROM stdin;\nit's\n\\.", "pgctl psql"),
        ("SET client_encoding='LATIN1'", "client_encoding"),
        ("SET NAMES 'win1251'", "client_encoding"),
        ('set local "client_encoding" to latin1', "client_encoding"),
        ("SELECT pg_catalog.set_config('client_encoding', 'LATIN1', false)", "client_encoding"),
        ("SET client_min_messages TO ERROR; DELETE FROM t", "client_min_messages"),
    ],
)
def test_what_query_cannot_run_is_refused(sql, words):
    assert words in sql_scripts.blocker(sql, "UTF8", is_synchronous=True)


@pytest.mark.parametrize(
    "sql",
    [
        "COPY t TO '/tmp/t'; COPY t TO 'stdout'",
        "SELECT '; COPY t TO STDOUT', E'\\'; COPY t TO STDOUT' -- ; COPY t TO STDOUT",
        "SELECT a$b$, $x$ $$; SET NAMES latin1 $x$",
        "SET client_encoding = 'utf-8'; SET client_min_messages = warning",
        "ALTER ROLE a SET client_encoding = latin1; UPDATE t SET names = other",
        "SELECT '--'",
        "/* a */ 'b'",
    ],
)
def test_other_sql_is_sent(sql):
    assert sql_scripts.blocker(sql, "UTF8", is_synchronous=True) is None


def test_warnings_may_be_hidden_where_no_commit_waits():
    assert sql_scripts.blocker("SET client_min_messages = error", "UTF8", is_synchronous=False) is None
