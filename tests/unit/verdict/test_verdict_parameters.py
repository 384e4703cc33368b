"""Sizes that a member cannot hold, and parameters in which members differ."""

from datetime import UTC, datetime

from pgctl.model.documents import report_document
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.cluster import Cluster
from pgctl.verdict import parameters
from pgctl.verdict.reading import LocalAgent, Reading

NOW = datetime(2030, 1, 1, tzinfo=UTC)


def test_only_the_member_that_cannot_hold_a_size_is_named():
    cluster = Cluster("prod", settings=Settings(postgresql={"parameters": {"shared_buffers": "8GB"}}))
    small = {"memory": 4 * 1024**3}
    own = {"large": {"memory": 32 * 1024**3}, "small": small, "own": small | {"overrides": ["parameters.shared_buffers"]}}
    answers = tuple(
        PeerStatus(name, True, report=report_document.read({"pgctl": fields}))
        for name, fields in (own | {"earlier": {}}).items()
    )
    assert [fact.member for fact in parameters.exceeding_memory(Reading("prod", NOW, cluster, answers=answers))] == ["small"]


def test_what_one_member_has_by_itself_is_named_without_secrets():
    adopted = {"timezone": ("Asia/Tokyo", True), "archive_command": ("push s3cret", True), "hba_file": ("/a", True)}
    joined = {"timezone": ("GMT", False), "archive_command": ("", False), "hba_file": ("/b", True)}
    servers = {
        "db1": adopted | {"work_mem": ("4MB", False), "datestyle": ("ISO", True)},
        "db2": joined | {"work_mem": ("8MB", False), "datestyle": ("ISO", False)},
    }
    facts = list(
        parameters.differing_between_members(
            Reading("prod", NOW, host=LocalAgent("", "prod", "db1", server_parameters=servers))
        )
    )
    assert [fact.problem for fact in facts] == ["the members differ in archive_command", "the members differ in timezone"]
    assert "s3cret" not in str(facts) and facts[1].remedy.endswith("edit-config prod -p timezone=Asia/Tokyo`")
