"""Settings in force for what a person wrote, and what edit-config says to it."""

import pytest

from pgctl.model.settings import settings_document, settings_table
from pgctl.model.settings.settings_table import Settings, StandbyCluster, SyncMode
from pgctl.model.values import merge


@pytest.mark.parametrize(
    ("written", "in_force"),
    [
        ((20, 10, 10), (20, 1, 9)),
        ((30, 15, 10), (30, 10, 10)),
        ((15, 10, 3), (15, 9, 3)),  # Patroni: (20, 10, 3), for its ttl is 20 at least
        ((60, 0, 2), (60, 1, 2)),  # Patroni: (60, 1, 3)
        ((25, 10, 20), (25, 1, 12)),
        ((20, 2, 3), (20, 2, 3)),
        ((5, 1, 2), (5, 1, 2)),
        ((1, 1, 1), (5, 1, 1)),
    ],
)
def test_timing_is_repaired(written: tuple[float, ...], in_force: tuple[float, ...]) -> None:
    found, notes = settings_document.read(dict(zip(("ttl", "loop_wait", "retry_timeout"), written, strict=True)))
    assert (found.ttl, found.loop_wait, found.retry_timeout) == in_force
    assert bool(notes) == (written != in_force)


def test_slots_that_cannot_be_read_stay_as_they_were() -> None:
    """A slip of the pen must not drop a slot; taking the setting away does."""
    before, _ = settings_document.read({"slots": {"feed": None}, "ignore_slots": [{"name": "x"}]})
    after, notes = settings_document.read({"slots": "feed", "ignore_slots": "x"}, before)
    assert (after.slots, after.ignore_slots) == (before.slots, before.ignore_slots) and len(notes) == 2
    assert settings_document.read({}, before)[0].slots == {}


ODD = [
    ({"ttl": 99_999_999}, "ttl must be at most 3600, not 99999999"),
    ({"ttl": 10**15}, "ttl must be at most 3600, not 1000000000000000"),
    ({"loop_wait": 3_000_000}, "loop_wait must be at most 3600, not 3000000"),
    ({"maximum_lag_on_failover": "1e400"}, "maximum_lag_on_failover is 1e400, which is no number"),
    ({"postgresql": {"parameters": {"max_connections": "1e400"}}}, "postgresql.parameters.max_connections is 1e400"),
    ({"postgresql": {"parameters": {"max_connections": float("inf")}}}, "postgresql.parameters.max_connections is inf"),
    ({"postgresql": {"parameters": {"work_mem": "\ud83d"}}}, "postgresql.parameters.work_mem has the character '\\ud83d'"),
    ({"postgresql": {"parameters": {"a\x00": 1}}}, "postgresql.parameters.a\\x00 has a name that has the character"),
    ({"postgresql": {"pg_hba": ["local all all peer", "\x1b[2J"]}}, "postgresql.pg_hba has the character '\\x1b'"),
    ({"standby_cluster": {"host": "a\x07"}}, "standby_cluster has the character '\\x07'"),
]


@pytest.mark.parametrize(("document", "sentence"), ODD)
def test_what_nobody_can_use_is_refused_and_leaves_the_last_good_value(document: dict[str, object], sentence: str) -> None:
    good = {
        "ttl": 40,
        "maximum_lag_on_failover": 7,
        "standby_cluster": {"host": "h"},
        "postgresql": {"parameters": {"max_connections": 500, "work_mem": "8MB"}, "pg_hba": ["local all all peer"]},
    }
    before, _ = settings_document.read(good)
    changed, _ = merge.merge_patch(good, document)
    assert any(sentence in fault for fault in settings_document.errors(changed)), "edit-config refuses it"
    assert settings_document.unusable_value_errors(changed) and not settings_document.unusable_value_errors(good), (
        "so does the REST API"
    )
    after, notes = settings_document.read(changed, before)
    assert after == before and any(sentence in note for note in notes)


def test_several_lines_and_large_numbers_are_no_fault() -> None:
    document = {"postgresql": {"parameters": {"archive_command": "test\n\tcp %p /a\n", "seq_page_cost": 1e300}}}
    assert settings_document.errors(document) == settings_document.unusable_value_errors(document) == ()
    assert settings_document.read({"member_slots_ttl": "365d", "maximum_lag_on_failover": 2**63 - 1})[1] == ()
    assert settings_document.read({"primary_start_timeout": 10**12})[0].primary_start_timeout == 2**31 - 1


def test_without_a_document_what_was_in_force_stays() -> None:
    assert settings_document.read(None) == (Settings(), ())
    assert settings_document.read(None, Settings(ttl=60)) == (Settings(ttl=60), ())
    assert settings_document.read({}, Settings(ttl=60)) == (Settings(), ())


@pytest.mark.parametrize("value", ["30s", "abc", [], {}, True, float("nan"), float("inf"), 7200, 10**400])
def test_a_value_that_cannot_be_used_takes_no_other_along(value: object) -> None:
    others = {"synchronous_mode": "on", "slots": {"feed": None}, "pause": False}
    previous = Settings(ttl=60, pause=True)
    found, notes = settings_document.read({"ttl": value, **others}, previous)
    assert found == settings_document.read({"ttl": 60, **others})[0]
    assert notes[0].startswith("ttl ") and notes[0].endswith(": 60 is used")


def test_without_a_last_good_value_the_largest_allowed_number_or_the_default_counts() -> None:
    assert settings_document.read({"ttl": 7200, "pause": True})[0] == Settings(ttl=3600, pause=True)
    assert settings_document.read({"ttl": "soon", "pause": True})[0] == Settings(pause=True)


def test_what_the_leader_uses_comes_before_the_own_last_good_value() -> None:
    document, by_leader = {"ttl": 7200, "synchronous_mode": "maybe", "loop_wait": 5}, {"ttl": 40, "synchronous_mode": "on"}
    leads = settings_document.read(document, settings_document.read(by_leader)[0])[0]
    assert settings_document.substitutes_in_effect(document, leads) == by_leader
    for before in (None, Settings(), Settings(ttl=20, loop_wait=7)):
        assert settings_document.read(document, before, by_leader)[0] == leads
    assert settings_document.read({"ttl": 50}, None, by_leader)[0].ttl == 50
    assert settings_document.substitutes_in_effect({"ttl": 50}, Settings(ttl=50)) == {}


@pytest.mark.parametrize("value", [-1, 0, 4, 3601, "soon", "4s"])
def test_what_the_rest_api_refuses(value: object) -> None:
    assert len(settings_document.unusable_value_errors({"ttl": value, "pause": True})) == 1
    assert (
        settings_document.unusable_value_errors(
            {"ttl": "30s", "maximum_lag_on_failover": "1MB", "unknown": 1, "slots": {"No": None}}
        )
        == ()
    )
    assert settings_document.with_usable_values({"ttl": 7200, "pause": True}, {"ttl": 40, "pause": False}) == {
        "ttl": 40,
        "pause": True,
    }


def test_what_is_stored_has_bare_numbers_that_every_member_reads() -> None:
    written = {"maximum_lag_on_failover": "10MB", "ttl": "1min", "master_start_timeout": "1.5s", "loop_wait": "10"}
    assert settings_document.plain_numbers({**written, "pause": "on", "x": "1MB"}) == {
        "maximum_lag_on_failover": 10485760,
        "ttl": 60,
        "master_start_timeout": 1.5,
        "loop_wait": 10,
        "pause": "on",
        "x": "1MB",
    }
    odd = {"ttl": "10MB", "loop_wait": "soon", "maximum_lag_on_failover": "1e999MB", "retry_timeout": ""}
    assert settings_document.plain_numbers(odd) == odd


@pytest.mark.parametrize("value", [40, "40", " 40 ", 40.0, 40.7])
def test_timing_is_read_as_a_whole_number(value: object) -> None:
    assert settings_document.read({"ttl": value})[0].ttl == 40


@pytest.mark.parametrize(
    ("document", "name", "value", "noted"),
    [
        ({"primary_start_timeout": "5min"}, "primary_start_timeout", 300, False),
        ({"primary_start_timeout": -1}, "primary_start_timeout", 0, True),
        ({"primary_start_timeout": "soon"}, "primary_start_timeout", 300, True),
        ({"master_start_timeout": 7}, "primary_start_timeout", 7, True),
        ({"master_start_timeout": 7, "primary_start_timeout": 8}, "primary_start_timeout", 8, False),
        ({"master_stop_timeout": 9}, "primary_stop_timeout", 9, True),
        ({"member_slots_ttl": "30min"}, "member_slots_ttl", 1800, False),
        ({"maximum_lag_on_failover": "2MB"}, "maximum_lag_on_failover", 2097152, False),
        ({"maximum_lag_on_syncnode": -5}, "maximum_lag_on_syncnode", -1, True),
        ({"synchronous_node_count": 0}, "synchronous_node_count", 1, True),
        ({"pause": "on"}, "pause", True, False),
        ({"pause": "maybe"}, "pause", False, True),
        ({"synchronous_mode": "Quorum"}, "synchronous_mode", SyncMode.QUORUM, False),
        ({"synchronous_mode": "true"}, "synchronous_mode", SyncMode.ON, False),
        ({"synchronous_mode": "sometimes"}, "synchronous_mode", SyncMode.OFF, True),
        ({"slots": {"a": None, "B": {}}}, "slots", {"a": None}, True),
        ({"slots": {"a": None}, "permanent_slots": {"b": None}}, "slots", {"b": None}, True),
        ({"permanent_slots": {"b": 1}, "permanent_replication_slots": {"c": 1}}, "slots", {"c": 1}, True),
        ({"slots": {"a": None}, "permanent_slots": {}}, "slots", {"a": None}, False),
        ({"ignore_slots": [{"name": "x"}, 5]}, "ignore_slots", ({"name": "x"},), True),
        ({"ignore_slots": {"name": "x"}}, "ignore_slots", (), True),
        ({"standby_cluster": {"host": "h", "port": "5432"}}, "standby_cluster", StandbyCluster("h", 5432), False),
        ({"standby_cluster": {"host": ["h", "i"]}}, "standby_cluster", StandbyCluster("h,i"), False),
        ({"standby_cluster": {"restore_command": "cp"}}, "standby_cluster", StandbyCluster(restore_command="cp"), False),
        ({"standby_cluster": {"primary_slot_name": "s"}}, "standby_cluster", None, True),
        ({"standby_cluster": {"host": "h", "recovery_min_apply_delay": "5x"}}, "standby_cluster", StandbyCluster("h"), True),
        ({"standby_cluster": {"host": "", "port": 0}}, "standby_cluster", None, True),
        ({"standby_cluster": "h"}, "standby_cluster", None, True),
        ({"ttl": None, "pause": None}, "ttl", 30, False),
        ({"unknown": 1}, "ttl", 30, False),
    ],
)
def test_a_value_and_whether_it_is_noted(document: dict[str, object], name: str, value: object, noted: bool) -> None:
    found, notes = settings_document.read(document)
    assert getattr(found, name) == value
    assert bool(notes) == noted, notes


def test_a_note_says_what_is_used_instead() -> None:
    assert settings_document.read({"ttl": 3, "loop_wait": 1, "retry_timeout": 1})[1] == (
        "ttl must be at least 5, not 3: 5 is used",
    )


def test_a_postgresql_section_that_was_removed_is_no_longer_in_force() -> None:
    previous = Settings(postgresql={"parameters": {"work_mem": "8MB"}})
    assert settings_document.read({"ttl": 40}, previous)[0].postgresql == {}


def test_a_broken_postgresql_section_leaves_the_one_in_force() -> None:
    previous = Settings(postgresql={"use_slots": False})
    found, notes = settings_document.read({"ttl": 40, "postgresql": {"parameters": [1]}}, previous)
    assert (found.ttl, found.postgresql) == (40, {"use_slots": False})
    assert notes == ("postgresql must have a mapping as parameters, not a list",)


def test_synchronous_replication_is_never_wanted_in_a_standby_cluster() -> None:
    assert settings_document.read({"synchronous_mode": True})[0].synchronous
    assert not settings_document.read({"synchronous_mode": True, "standby_cluster": {"port": 5432}})[0].synchronous


@pytest.mark.parametrize(
    ("document", "sentences"),
    [
        ({"ttl": 30, "postgresql": {"parameters": {"work_mem": "4MB"}, "use_slots": True}, "master_start_timeout": 1}, ()),
        ({"loop_wiat": 5}, ('unknown key "loop_wiat" (did you mean "loop_wait"?)',)),
        ({"zzz": 5}, ('unknown key "zzz"',)),
        ({"ttl": "x", "pause": 7}, ("ttl must be a whole number of seconds, not x", "pause must be true or false, not 7")),
        ({"ttl": 20}, ("loop_wait 10 + 2 * retry_timeout 10 exceeds ttl 20: loop_wait 1 and retry_timeout 9 are used",)),
        ({"postgresql": {"paramters": {}}}, ('postgresql.paramters: unknown key (did you mean "parameters"?)',)),
        ({"postgresql": {"pg_hba": "all"}}, ('postgresql.pg_hba: must be a list, not "all"',)),
        ({"postgresql": {"listen": "h"}}, ("postgresql.listen: has no effect here: it is set in each member's own file",)),
        ({"postgresql": {"create_replica_methods": ["wal_e"], "wal_e": {"command": "x"}, "barman": {"command": "y"}}}, ()),
        ({"standby_cluster": {"hots": "h", "port": 1}}, ('standby_cluster: unknown key "hots" (did you mean "host"?)',)),
        ({"slots": {"no-dash": {}}}, ("slots leaves out no-dash: a slot's name is 1 to 63 of a-z, 0-9 and _",)),
        ({"postgresql": {"parameters": None, "pg_hba": None}}, ()),
        ({"pg_hba": []}, ("pg_hba has no effect here: it belongs to postgresql",)),
        ({"max_connections": 9}, ("max_connections has no effect here: it belongs to postgresql.parameters",)),
        ({"postgresql": {"slots": {}}}, ("postgresql.slots: has no effect here: it belongs to the top level",)),
        (
            {"postgresql": {"max_connections": 9}},
            ("postgresql.max_connections: has no effect here: it belongs to postgresql.parameters",),
        ),
        ({"slots": {"a": None, "b": "x"}}, ("slots.b must be a mapping such as {type: physical}, not x",)),
        ({"slots": {"a": 0, "b": {}, "c": {"type": "physical", "plugin": "p"}, "d": {"database": "d", "plugin": "p"}}}, ()),
        ({"slots": {"a": False}}, ("slots.a must be a mapping such as {type: physical}, not false",)),
        (
            {"slots": {"a": {"type": "Physical"}}},
            ('slots.a: type must be physical or logical, not Physical (did you mean "physical"?)',),
        ),
        ({"slots": {"a": {"dbname": "d", "plugin": "p"}}}, ('slots.a: unknown key "dbname" (did you mean "database"?)',)),
        ({"permanent_slots": {"a": {"tpye": "physical"}}}, ('slots.a: unknown key "tpye" (did you mean "type"?)',)),
        ({"slots": {"a": {"type": "logical"}}}, ("slots.a: a logical slot needs database and plugin",)),
        ({"slots": {"a": {"database": "d"}}}, ("slots.a: a logical slot needs plugin",)),
        ({"slots": {"a": {"database": ["d"], "plugin": "p"}}}, ("slots.a: database must be a name, not a list",)),
        ({"slots": {"a": {"cluster_type": "both"}}}, ("slots.a: cluster_type must be primary or standby, not both",)),
        ({"ignore_slots": [{"name": "a", "type": "logical", "database": "d", "plugin": "p"}]}, ()),
        ({"ignore_slots": [{"nmae": "a"}]}, ('ignore_slots: unknown key "nmae" (did you mean "name"?)',)),
        ({"ignore_slots": [{"type": "any"}]}, ("ignore_slots: type must be physical or logical, not any",)),
    ],
)
def test_faults_of_a_document_about_to_be_stored(document: dict[str, object], sentences: tuple[str, ...]) -> None:
    assert settings_document.errors(document) == sentences


def test_the_table_and_the_settings_have_the_same_names() -> None:
    assert {row.name for row in settings_table.TABLE} == set(Settings._fields)


def test_what_is_no_number_is_not_called_too_large():
    assert settings_document.unusable_value_errors({"ttl": "at most"}) == (
        "ttl must be a whole number of seconds, not at most",
    )
    assert settings_document.unusable_value_errors({"ttl": 99999999}) == ("ttl must be at most 3600, not 99999999",)


def test_a_text_of_more_digits_than_python_converts_is_refused():
    document = {"ttl": "1" * 5000}
    assert len(settings_document.unusable_value_errors(document)) == 1
    assert settings_document.with_usable_values(document, {"ttl": 20}) == {"ttl": 20}
