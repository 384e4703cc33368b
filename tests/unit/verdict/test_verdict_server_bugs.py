"""A bug of an earlier minor release is named only where it applies."""

import pytest

from pgctl.model.settings.settings_table import Settings, SyncMode
from pgctl.verdict import server_bugs
from tests.docs.finding_examples import NAMES, cluster, read

FEED = {"feed": {"database": "shop", "plugin": "pgoutput"}}


def findings(versions, lost=(), **settings):
    stored = cluster(names=NAMES[: len(versions)], settings=Settings(**settings))
    body = {name: {"server_version": version} for name, version in zip(NAMES, versions, strict=False)}
    return list(server_bugs.known_bugs(stored, read(stored, body=body, lost=lost)))


@pytest.mark.parametrize(
    ("version", "settings", "words", "is_named"),
    [
        (170004, {"synchronous_mode": SyncMode.ON}, "synchronous standby (fixed in 17.5)", True),
        (170005, {"synchronous_mode": SyncMode.ON}, "synchronous standby", False),
        (170004, {"synchronous_mode": SyncMode.OFF}, "synchronous standby", False),
        (180001, {"slots": FEED}, "logical slot (fixed in 18.2)", True),
        (180001, {"slots": {"archive": None, "other": {"type": "physical"}}}, "slot", False),
        (180000, {"slots": FEED, "postgresql": {"use_slots": False}}, "slot", False),
        (170002, {"slots": FEED}, "crash", True),
        (160002, {"slots": FEED}, "crash", False),
        (170002, {"slots": FEED, "postgresql": {"parameters": {"sync_replication_slots": "off"}}}, "crash", False),
        (170005, {"postgresql": {"parameters": {"sync_replication_slots": "on"}}}, "standby down", True),
        (
            170005,
            {"postgresql": {"parameters": {"sync_replication_slots": 1, "wal_level": "logical"}}},
            "standby down",
            False,
        ),
        (170005, {"slots": FEED}, "standby down", False),
    ],
)
def test_a_bug_depends_on_the_release_and_the_settings(version, settings, words, is_named):
    assert any(words in finding.evidence for finding in findings([version] * 3, **settings)) is is_named


@pytest.mark.parametrize("version", [140021, 150016, 160012, 170008, 180002, 190000])
def test_a_release_with_every_fix_has_no_finding(version):
    assert not findings([version] * 3, slots=FEED, synchronous_mode=SyncMode.ON)


def test_a_bug_that_was_fixed_after_the_last_release_of_13_needs_a_major_upgrade():
    (finding,) = findings([130023] * 3, slots=FEED)
    assert finding.evidence == "a checkpoint can invalidate a new logical slot (no release of 13 has the fix)"
    assert "major version" in finding.remedy
    assert "newest minor release" in findings([130022] * 3, slots=FEED)[0].remedy
    assert not findings([130023] * 3)


def test_only_members_that_are_known_to_run_the_release_are_named():
    (finding,) = findings([170012, 170000, 170000], lost=["db3"])
    assert finding.problem == "PostgreSQL 17.0 on db2 has known bugs in replication"


def test_a_single_server_has_no_finding():
    assert not findings([170000])
