"""What a real server says about a change of parameters before it is stored."""

import pytest

from pgctl.model.settings import parameter_durations
from tests.contract.pg_fixtures import member

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]


def test_a_restart_is_needed_only_for_another_value_of_a_parameter_that_is_set_at_the_start(tmp_path, pg_bindir):
    def needs(**parameters):
        return alpha.server.forecast_change({"parameters": parameters}).needs_restart

    with member(tmp_path, "alpha", pg_bindir) as one:
        alpha = one.bootstrap()
        ((buffers,),) = alpha.sql("SELECT setting::int FROM pg_settings WHERE name = 'shared_buffers'")
        assert needs(work_mem="9MB") == ()
        assert needs(max_files_per_process=500, work_mem="9MB", Huge_Pages=False) == ("huge_pages", "max_files_per_process")
        assert needs(wal_level="logical", max_connections=77) == ("max_connections", "wal_level")
        assert needs(max_files_per_process=1000, huge_pages="TRY", bonjour=False, shared_buffers=f"{buffers * 8}kB") == ()
        assert needs(wal_buffers=-1, wal_level="archive", unix_socket_permissions=511, shared_preload_libraries=" ") == ()
        assert needs(hba_file="/etc/other.conf") == ("hba_file",)

        alpha.server.set_dynamic_section({"parameters": {"max_files_per_process": 500}})
        assert needs(max_files_per_process=None) == (), "the change is taken back before the restart"
        alpha.sql("ALTER SYSTEM SET max_files_per_process = 1000")
        assert needs(max_files_per_process=600) == ()

        durations = alpha.sql(
            "SELECT name, coalesce(unit IN ('ms', 's', 'min'), false) FROM pg_settings WHERE category != 'Developer Options'"
        )
        assert [name for name, is_time in durations if is_time != (name in parameter_durations.NAMES)] == []


def test_a_value_that_would_not_take_effect_is_named_with_its_cause(tmp_path, pg_bindir):
    def causes(**patch):
        return {each.name: each.reason for each in alpha.server.forecast_change(patch).overridden}

    with member(tmp_path, "alpha", pg_bindir) as one:
        alpha = one.bootstrap()
        alpha.sql("ALTER SYSTEM SET work_mem = '8MB'")
        alpha.sql("ALTER SYSTEM SET max_connections = 33")
        by_sql = {"work_mem": 'ALTER SYSTEM sets it to "8MB", until you run ALTER SYSTEM RESET work_mem there'}
        assert causes(parameters={"Work_Mem": "9MB"}) == causes(parameters={"work_mem": None}) == by_sql
        assert causes(parameters={"work_mem": 8192, "max_connections": 44, "wal_level": "hot_standby", "port": 1}) == {}
        assert causes(parameters={"lock_timeout": "100us", "temp_buffers": "0.05GB"}) == {
            "lock_timeout": "PostgreSQL rounds it to 0 (in units of ms)"
        }
        assert causes(parameters={"jit": True}, parameters_primary={"jit": False}) == {
            "jit": 'postgresql.parameters_primary sets it to "off"'
        }
        assert causes(parameters={"wal_keep_segments": 4, "wal_keep_size": "1GB"}) == {
            "wal_keep_size": 'the agent sets it to "1GB"'
        }
        assert causes(parameters={"fsync": True}) == {"fsync": 'the member\'s own file sets it to "off"'}
