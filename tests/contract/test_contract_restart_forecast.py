"""What a real server says about a change of parameters before it is stored."""

import pytest

from pgctl.model.values import parameter_durations
from tests.contract.pg_fixtures import member

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]


def test_a_restart_is_needed_only_for_another_value_of_a_parameter_that_is_set_at_the_start(tmp_path, pg_bindir):
    def needs(**parameters):
        return alpha.server.needs_restart({"parameters": parameters})

    with member(tmp_path, "alpha", pg_bindir) as one:
        alpha = one.bootstrap()
        ((buffers,),) = alpha.sql("SELECT setting::int FROM pg_settings WHERE name = 'shared_buffers'")
        assert needs(work_mem="9MB") == ()
        assert needs(max_files_per_process=500, work_mem="9MB", Huge_Pages=False) == ("huge_pages", "max_files_per_process")
        assert needs(wal_level="logical", max_connections=77) == ("max_connections", "wal_level")
        assert needs(max_files_per_process=1000, huge_pages="TRY", bonjour=False, shared_buffers=f"{buffers * 8}kB") == ()

        alpha.server.set_dynamic_section({"parameters": {"max_files_per_process": 500}})
        assert needs(max_files_per_process=None) == (), "the change is taken back before the restart"
        alpha.sql("ALTER SYSTEM SET max_files_per_process = 1000")
        assert needs(max_files_per_process=600) == ()

        durations = alpha.sql(
            "SELECT name, coalesce(unit IN ('ms', 's', 'min'), false) FROM pg_settings WHERE category != 'Developer Options'"
        )
        assert [name for name, is_time in durations if is_time != (name in parameter_durations.NAMES)] == []
