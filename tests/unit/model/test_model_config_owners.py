"""Who may change which key of `/config`."""

import re
from pathlib import Path

import pytest

import pgctl
from pgctl.model.settings.config_owners import Change, kind_of_patch, permitted_document
from pgctl.model.values import merge
from pgctl.primitives.errors import RequestRefused

RECORD = {"id": "p", "partner": "other", "term": {"number": 1}}
ALONE = {"ttl": 9}
PRIMARY = {**ALONE, "pair": {**RECORD, "first": True}}
STANDBY = {**ALONE, "pair": RECORD, "standby_cluster": {"host": "db1", "port": 5432}}


def patched(stored, patch):
    return permitted_document(stored, merge.patch_settings(stored, patch)[0], kind_of_patch(patch))


@pytest.mark.parametrize("stored", [ALONE, PRIMARY, STANDBY])
def test_an_ordinary_document_leaves_the_role_as_it_is(stored):
    assert permitted_document(stored, {**ALONE, "pause": True}, Change.REPLACEMENT) == {**stored, "pause": True}


@pytest.mark.parametrize(("stored", "copy"), [(ALONE, STANDBY), (PRIMARY, STANDBY), (STANDBY, PRIMARY)])
def test_a_copy_from_another_time_or_cluster_does_not_change_the_role(stored, copy):
    assert permitted_document(stored, {**copy, "ttl": 20}, Change.RECONCILIATION) == {**stored, "ttl": 20}
    with pytest.raises(RequestRefused):
        permitted_document(stored, copy, Change.REPLACEMENT)


@pytest.mark.parametrize(
    ("stored", "patch", "why"),
    [
        (STANDBY, {"standby_cluster": None}, "the agents decide"),
        (STANDBY, {"standby_cluster": {"host": "elsewhere"}}, "the agents decide"),
        (PRIMARY, {"standby_cluster": {"restore_command": "false"}}, "the agents decide"),
        (STANDBY, {"pair": {"term": {"number": 2}}}, "the agents keep"),
        (STANDBY, {"ttl": 20}, "gets ttl from other"),
        ({"pair": {**RECORD, "step": "handed over"}}, {"pair": None}, "under way"),
    ],
)
def test_the_key_of_another_owner_is_refused(stored, patch, why):
    with pytest.raises(RequestRefused, match=why):
        patched(stored, patch)


@pytest.mark.parametrize(
    ("stored", "patch"),
    [
        (ALONE, {"standby_cluster": {"host": "old"}}),
        (PRIMARY, {"ttl": 20}),
        (STANDBY, {"pause": True, "postgresql": {"poolers": ["dr1:6432"]}}),
        (STANDBY, {"standby_cluster": {"recovery_min_apply_delay": "1h"}}),
        (STANDBY, {"pair": None}),
        ({"pair": {"id": "p"}}, {"pair": RECORD}),
    ],
)
def test_an_operator_changes_the_other_keys(stored, patch):
    assert patched(stored, patch) == merge.patch_settings(stored, patch)[0]


@pytest.mark.parametrize(("slot", "kept"), [("pgctl_standby_cluster", {}), ("own", {"primary_slot_name": "own"})])
def test_the_slot_of_a_pair_ends_with_the_pair(slot, kept):
    stored = {**STANDBY, "standby_cluster": {"host": "db1", "primary_slot_name": slot}}
    assert patched(stored, {"pair": None}) == {**ALONE, "standby_cluster": {"host": "db1", **kept}}


def test_only_the_loop_writes_without_asking_for_the_owners():
    """Its documents are the protocol's, have passed `permitted`, or fill an empty DCS."""
    unchecked = re.compile(r"(?<!cluster_documents)\.write_config\(")
    writers = {path.name for path in Path(pgctl.__file__).parent.rglob("*.py") if unchecked.search(path.read_text())}
    assert writers == {"cluster_store.py", "store_writes.py"}
