"""Every file of the package passes the checks of `rules`, and the tables permit nothing that is not needed."""

import re

import pytest

from tests.checks import rules, source, tables

FILES = source.package_files()


def _none(wrong):
    if lines := [str(each) for each in wrong]:
        pytest.fail("\n".join(lines), pytrace=False)


@pytest.mark.parametrize("rule", [rules.hidden_import, rules.restricted, rules.pure], ids=lambda rule: rule.__name__)
def test_every_file_passes(rule):
    _none(found for file in FILES for found in rule(file))


def test_every_file_with_a_permission_needs_it():
    by_path = {file.path: file for file in FILES}
    _none(
        f"{path} does not use {', '.join(row.names)}"
        for row in tables.RESTRICTED
        for path in row.files
        if path in by_path and not rules.uses(by_path[path], row)
    )


GATED_CALLS = {
    r"\b(server|rewind)\.rewind\(": {"agent/workers/job_kinds/data.py", "postgresql/server/local.py"},
    r"\bReplacement\(": {"agent/workers/job_kinds/data.py", "model/server/server_config.py"},
    r"\b_Granted\b": {"ha/irreversible.py"},
    r"\birreversible\.permit\b": {"ha/decide.py"},
    r"\.remove_remains\b": {"backup/postgresql/recover.py", "backup/postgresql/recover_beside.py"},
    r"\.remove_replaced_data\b": {"agent/driver.py"},
    r'"SELECT pg_drop_replication_slot\((%s|slot_name)': {
        "postgresql/slots/physical_slots.py",  # the effect SetSlots
        "postgresql/slots/logical.py",  # a slot that the same call has just created
        "postgresql/slots/synced.py",  # while a copy of the slot exists
        "upgrade/postgresql/publisher.py",  # these three: the slots of an upgrade that an operator confirmed
        "upgrade/postgresql/subscriber.py",
        "upgrade/postgresql/in_place.py",
    },
}
"""Calls that cannot be undone, and the files that make them. The effects that lead there pass `ha.irreversible`."""


@pytest.mark.parametrize("pattern", GATED_CALLS)
def test_nothing_bypasses_the_gate_for_irreversible_effects(pattern):
    assert {file.path for file in FILES if re.search(pattern, file.text)} == GATED_CALLS[pattern]
