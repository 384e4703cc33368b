"""The agent's own sessions leave no trace in a database, and their own errors are not blamed on it."""

from dataclasses import replace

import pytest

from pgctl.agent.collectors.database_trials import DatabaseTrials
from pgctl.config.sections import Credentials
from pgctl.postgresql.operations import trials
from pgctl.postgresql.sql import connection, observations
from tests.contract.pg_fixtures import DYNAMIC, member, soon

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]


@pytest.fixture
def alpha(tmp_path, pg_bindir):
    with member(tmp_path, "alpha", pg_bindir) as one:
        yield one.bootstrap(postgresql={**DYNAMIC, "pg_hba": ["host closed all all reject", *DYNAMIC["pg_hba"]]})


def failures(alpha):
    runner = DatabaseTrials()
    instance = alpha.server.configured()
    with connection.local(instance, "inspection", soon()) as conn:
        runner.try_databases(instance, observations.databases(conn, soon()), conn)
    assert not runner.untried
    return {failure.target: failure.trial for failure in runner.failures}


@pytest.mark.pg(">= 17")
def test_no_trial_lets_a_login_trigger_write(alpha):
    alpha.sql("""CREATE TABLE public.logins ();
        CREATE FUNCTION public.note() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER
        AS 'BEGIN INSERT INTO public.logins DEFAULT VALUES; END';
        CREATE EVENT TRIGGER note ON login EXECUTE FUNCTION public.note(); ALTER EVENT TRIGGER note ENABLE ALWAYS""")
    instance = alpha.server.configured()
    assert failures(alpha) == {}
    for role in (instance.section.rewind, Credentials()):
        assert trials.try_rewind(replace(instance, section=replace(instance.section, rewind=role)), alpha.upstream()) is None
    assert alpha.sql("SELECT count(*) FROM public.logins") == [(0,)]


def test_polls_are_not_logged_and_own_errors_are_told_from_the_databases(alpha):
    alpha.sql("CREATE DATABASE closed")
    alpha.sql("CREATE DATABASE broken")
    alpha.sql("ALTER DATABASE broken SET session_preload_libraries = gone")
    alpha.sql("CREATE DATABASE legacy TEMPLATE template0 ENCODING SQL_ASCII LOCALE 'C'")
    instance = alpha.server.configured()
    with connection.local(instance, "test", soon(), database="legacy") as conn:
        conn.rows(r"DO $$ BEGIN EXECUTE E'CREATE UNLOGGED TABLE public.b\374cher ()'; END $$", None, soon())
    alpha.sql("ALTER ROLE ALL SET log_statement = 'all'")
    assert failures(alpha) == {"closed": "untried", "legacy": "untried", "broken": "database"}
    alpha.sql("SELECT 'no poll'")
    logged = [line for line in instance.start_log.read_text().splitlines() if "statement:" in line and "SET" not in line]
    assert len(logged) == 1 and "no poll" in logged[0]

    demoted = replace(instance, section=replace(instance.section, superuser=instance.section.rewind))
    connection.local(demoted, "probe", soon()).close()
