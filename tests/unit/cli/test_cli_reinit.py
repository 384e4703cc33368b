"""reinit: what the operator is told, and what the members are then allowed."""

from tests.unit.cli.fake_cluster import FakeCluster


def requests(prod: FakeCluster, name: str) -> list:
    return [body for _, path, body in prod.agent(name).changes() if path == "/reinitialize"]


def test_reinit_does_not_call_done_what_has_only_begun(prod: FakeCluster) -> None:
    prod.agent("b").answers["POST", "/reinitialize"] = (200, "reinitialize started")
    result = prod.run("reinit", "b", "--force")
    assert result.exit_code == 0 and result.stdout.startswith("The reinitialization of b has started. With --wait")


def test_programs_are_told_that_the_request_is_done(prod: FakeCluster) -> None:
    prod.agent("b").answers["POST", "/reinitialize"] = (200, "reinitialize started")
    (row,) = prod.rows("reinit", "b", "--force")
    assert row == {"member": "b", "result": "done", "detail": "reinitialize started", "status": 200, "changed": True}
    assert prod.run("reinit", "b", "--force", "-f", "tsv").stdout.endswith("b\tdone\treinitialize started\n")


def test_only_accept_data_loss_overrides_the_wait_for_evidence_and_it_says_what_is_lost(prod: FakeCluster) -> None:
    prod.agent("b").answers["POST", "/reinitialize"] = (200, "reinitialize started")
    assert "is lost" not in prod.run("reinit", "b", "--force").output
    assert "Whatever only b has is lost" in prod.run("reinit", "b", "--force", "--accept-data-loss").output
    assert [body.get("accept_data_loss") for body in requests(prod, "b")] == [None, True]


def test_only_a_member_of_which_the_operator_was_told_may_delete_first(prod: FakeCluster) -> None:
    prod.agent("b").answers["POST", "/reinitialize-check"] = (200, {"data_go_first": "the disk is small"})
    for answer in ((200, {"data_go_first": None}), (503, "no answer in time")):
        prod.agent("c").answers["POST", "/reinitialize-check"] = answer
        assert "b will be stopped, and its data will be deleted BEFORE" in prod.run("reinit", "b", "c", "--force").output
        assert [requests(prod, name)[-1].get("keep_data", False) for name in "bc"] == [False, True]


def test_a_clone_that_cannot_fit_is_not_requested(prod: FakeCluster) -> None:
    prod.agent("b").answers["POST", "/reinitialize-check"] = (200, {"data_go_first": "no space", "refusal": "it needs 2 TB"})
    for option in ("--force", "--dry-run"):
        result = prod.run("reinit", "b", option)
        assert result.exit_code == 1 and "it needs 2 TB" in result.output and "BEFORE" not in result.output
    assert not requests(prod, "b")


def test_data_that_are_set_aside_are_not_announced_as_deleted(prod: FakeCluster) -> None:
    prod.agent("b").answers["POST", "/reinitialize-check"] = (200, {"data_go_first": None, "sets_aside": True})
    for words in (("--dry-run",), ("--force",), ()):
        said = prod.run("reinit", "b", *words, input="n\n").output
        assert "until you delete it" in said and "will be deleted" not in said and "b will be lost" not in said


def test_a_clone_of_patroni_that_does_not_start_ends_the_wait(prod: FakeCluster) -> None:
    prod.agent("b").answers["POST", "/reinitialize"] = lambda _: prod.member("b", state="start failed") or (200, "")
    result = prod.run("reinit", "b", "--force", "--wait")
    assert result.exit_code == 1 and "its server failed to start" in result.stdout
