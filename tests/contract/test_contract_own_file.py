"""Faults in the operator's own configuration file: the server runs without them, and says where they are."""

from pathlib import Path

import pytest

from pgctl.model.server.server_state import Phase
from tests.contract.pg_fixtures import Member, member, soon, stop_fast

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]

FAULTY = """\
work_men = 8MB          # misspelt
work_mem = '7MB'
checkpoint_timeout = 10
maintenance_work_mem = '1 gb'
shared_preload_libraries = 'no_such_library'
max_connections = 'many'   # no fault: the agent's own value counts
include 'missing.conf'
include_if_exists 'missing.conf'
include_dir 'conf.d'
"""


@pytest.fixture
def alpha(tmp_path, pg_bindir):
    with member(tmp_path, "alpha", pg_bindir) as one:
        yield one.bootstrap()


def told(one: Member, *places: str) -> bool:
    """Whether what the server cannot take is all that, and there."""
    found = [str(each) for each in one.look().rejected_parameters]
    return len(found) == len(places) and all(place in text for place, text in zip(places, found, strict=True))


def test_a_server_starts_without_the_faults_of_the_operators_file(alpha, caplog):
    data = Path(alpha.section.data_dir)
    base, included = data / "postgresql.base.conf", data / "conf.d" / "10-mine.conf"
    included.parent.mkdir()
    included.write_text("log_connections = on\nthis is no setting\nmine.own = 'kept'\n")
    (included.parent / "notes.txt").write_text("nobody reads this")
    base.write_text(FAULTY)
    stop_fast(alpha)
    alpha.server.start(alpha.primary_conf(), deadline=soon())
    assert alpha.look().phase is Phase.PRIMARY
    for name, value in (("work_mem", "7MB"), ("checkpoint_timeout", "30s"), ("mine.own", "kept"), ("max_connections", "50")):
        assert alpha.sql(f"SHOW {name}") == [(value,)]
    assert told(
        alpha,
        f'work_men = "8MB": no parameter of this PostgreSQL version, in "{base}" line 1 (did you mean "work_mem"?)',
        f'in "{base}" line 3',
        'maintenance_work_mem = "1 gb": not a valid value; valid units for this parameter are "B"',
        f'no_such_library is not installed on this host, in "{base}" line 5',
        f'there is no file "{data}/missing.conf", in "{base}" line 7',
        f'this = "is no setting": syntax error, in "{included}" line 2',
    ), alpha.look().rejected_parameters
    assert caplog.text.count("work_men") == 1
    assert base.read_text() == FAULTY

    # Mended while the server runs: it is taken with the next reload, as it stands.
    base.write_text("work_mem = '6MB'\n")
    assert alpha.server.write_conf(alpha.primary_conf(), reload=True)
    assert "include 'postgresql.base.conf'" in (data / "postgresql.conf").read_text()
    assert told(alpha)


def test_a_fault_that_comes_while_the_server_runs_keeps_no_reload_from_it(alpha):
    base = Path(alpha.section.data_dir) / "postgresql.base.conf"
    base.write_text("work_men = 8MB\nwork_mem = 9MB\n")
    alpha.server.write_conf(alpha.primary_conf(), reload=True)
    until = soon()
    while alpha.sql("SHOW work_mem") != [("9MB",)] and alpha.server.instance.clock.now() < until:
        pass
    assert alpha.sql("SHOW work_mem") == [("9MB",)]
    assert told(alpha, f'in "{base}" line 1')


def test_a_server_starts_without_what_alter_system_should_not_have_taken(alpha):
    """The line stays as a comment, and counts again once the server can take it."""
    auto = Path(alpha.section.data_dir) / "postgresql.auto.conf"
    alpha.sql("ALTER SYSTEM SET work_mem = '7MB'")
    alpha.sql("ALTER SYSTEM SET session_preload_libraries = 'no_such_library'")
    stop_fast(alpha)
    alpha.server.start(alpha.primary_conf(), deadline=soon())
    assert alpha.sql("SHOW work_mem") == [("7MB",)]
    assert told(alpha, f'no_such_library is not installed on this host, in "{auto}" line 4')
    assert "\n# left out by pgctl-agent: session_preload_libraries = 'no_such_library'\n" in auto.read_text()

    auto.write_text(auto.read_text().replace("no_such_library", "auto_explain"))
    assert alpha.server.write_conf(alpha.primary_conf(), reload=True)
    assert "\nsession_preload_libraries = 'auto_explain'\n" in auto.read_text() and told(alpha)


def test_a_file_of_one_host_is_no_setting_of_the_cluster(alpha, tmp_path):
    """Nor is it read to find that out: whoever may change settings need not be one who may read files here."""
    secret = tmp_path / "secret"
    secret.write_text("not for everybody\n")
    for name in ("include", "include_if_exists", "Include_Dir"):
        (told,) = alpha.server.rejected_parameters({"parameters": {name: str(secret), "work_mem": "5MB"}})
        assert told.name == name.lower() and "postgresql.base.conf" in told.reason and "everybody" not in str(told)
