"""Merge patches as the REST API applies them, and equality by text form."""

import pytest

from pgctl.agent.commands import program_settings
from pgctl.model.values import merge


@pytest.mark.parametrize(
    ("stored", "patch", "merged", "changed"),
    [
        ({"a": 1}, {"a": None}, {}, True),
        ({"a": {"b": 1, "c": 2}}, {"a": {"b": None}}, {"a": {"c": 2}}, True),
        ({"a": {"b": 1}}, {"a": {"c": 2}}, {"a": {"b": 1, "c": 2}}, True),
        ({"a": 1}, {"a": {"b": 2}}, {"a": {"b": 2}}, True),
        ({"a": {"b": 2}}, {"a": 1}, {"a": 1}, True),
        ({"a": [1, 2]}, {"a": [3]}, {"a": [3]}, True),
        ({"a": 1}, {"a": [1]}, {"a": [1]}, True),
        ({}, {"a": {"b": None, "c": {"d": None, "e": 1}}}, {"a": {"c": {"e": 1}}}, True),
        ({"a": 30}, {"a": "30"}, {"a": 30}, False),
        ({"a": True}, {"a": "True"}, {"a": True}, False),
        ({"a": True}, {"a": "true"}, {"a": "true"}, True),
        ({"a": None}, {"a": None}, {}, True),
        ({"a": {"b": 1}}, {"a": {}}, {"a": {"b": 1}}, False),
        ({"a": 1}, {"b": None}, {"a": 1}, False),
        ({"a": 1}, {}, {"a": 1}, False),
    ],
)
def test_merge_patch(stored: dict[str, object], patch: dict[str, object], merged: dict[str, object], changed: bool) -> None:
    before = repr(stored)
    assert merge.merge_patch(stored, patch) == (merged, changed)
    assert repr(stored) == before


def test_a_slot_without_a_value_is_physical_where_a_patch_brings_the_section() -> None:
    patch = {"slots": {"my_slot": None}}
    stored, changed = merge.patch_settings({"ttl": 30}, patch)
    assert changed and stored == {"ttl": 30, "slots": {"my_slot": {"type": "physical"}}}
    assert merge.patch_settings(stored, patch)[0] == {"ttl": 30, "slots": {}}


@pytest.mark.parametrize(
    ("one", "other", "equal"),
    [
        ({"a": 1, "b": [1, {"c": 2}]}, {"b": ["1", {"c": "2"}], "a": "1"}, True),
        ({"a": 1}, {"a": 1, "b": 2}, False),
        ([1, 2], [2, 1], False),
        ([1], "[1]", False),
        ({}, [], False),
    ],
)
def test_same(one: object, other: object, equal: bool) -> None:
    assert merge.equal_as_text(one, other) is equal


@pytest.mark.parametrize("key", merge.SLOT_SETTINGS)
def test_a_slot_whose_plugin_is_a_path_names_a_program(key: str) -> None:
    assert program_settings.changed_paths({}, {key: {"a": {"plugin": "/tmp/x"}}}) == ("slots.a.plugin",)
