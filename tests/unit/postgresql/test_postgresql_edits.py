"""A change by hand in a file that the agent writes is found, with what would keep it."""

import pytest

from pgctl.config.sections import PostgresSection
from pgctl.postgresql.config import edits
from pgctl.postgresql.instance import Instance
from pgctl.primitives.clock import SystemClock

WRITTEN = {"pg_hba.conf": "# ours\nlocal all all peer\n", "postgresql.conf": "work_mem = '4MB'\n"}


@pytest.fixture
def edited(tmp_path):
    instance = Instance(PostgresSection(str(tmp_path)), "prod", "a", SystemClock(), {})
    for name, text in WRITTEN.items():
        edits.write(tmp_path / name, text)

    def edit(name, addition):
        (tmp_path / name).write_text(WRITTEN.get(name, "") + addition)
        return list(edits.find(instance, "primary"))

    return edit


def test_comments_and_files_that_the_agent_does_not_write_do_not_count(edited):
    assert edited("pg_hba.conf", "\n# a remark\n") == edited("pg_ident.conf", "map a b\n") == []


def test_all_lines_of_pg_hba_are_needed_to_keep_one(edited):
    (edit,) = edited("pg_hba.conf", "local app app md5\n")
    assert (edit.key, edit.added) == ("pg_hba", ("local app app md5",))
    assert edit.values == ("local all all peer", "local app app md5")


def test_a_parameter_is_kept_by_its_value(edited):
    (edit,) = edited("postgresql.conf", "Search_Path 'a, b'  # mine\n")
    assert (edit.key, edit.values) == ("parameters", ("search_path=a, b",))


@pytest.mark.parametrize(
    ("name", "line"),
    [
        ("pg_hba.conf", 'host all all all ldap ldapbindpasswd="s3cr3t too"'),
        ("pg_hba.conf", "host all all all radius radiussecrets=s3cr3t"),
        ("postgresql.conf", "archive_command = 'upload --login s3cr3t'"),
    ],
)
def test_no_secret_is_published(edited, name, line):
    (edit,) = edited(name, line)
    assert "s3cr3t" not in repr(edit) and edit.added and not edit.values


def test_a_line_of_pg_hosts_is_not_shown_because_it_may_have_a_passphrase(edited, tmp_path):
    edits.write(tmp_path / "pg_hosts.conf", "")
    (edit,) = edited("pg_hosts.conf", '* a.crt a.key "" "echo sesame"\n')
    assert (edit.key, edit.added, edit.values) == ("pg_hosts", ("(hidden)",), ())
