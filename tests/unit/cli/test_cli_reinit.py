"""reinit: what is said of a copy that has only begun."""

from tests.unit.cli.fake_cluster import FakeCluster


def test_reinit_does_not_call_done_what_has_only_begun(prod: FakeCluster) -> None:
    prod.agent("b").answers["POST", "/reinitialize"] = (200, "reinitialize started")
    result = prod.run("reinit", "b", "--force")
    assert result.exit_code == 0 and result.stdout.startswith("The reinitialization of b has started. With --wait")


def test_programs_are_told_that_the_request_is_done(prod: FakeCluster) -> None:
    prod.agent("b").answers["POST", "/reinitialize"] = (200, "reinitialize started")
    (row,) = prod.rows("reinit", "b", "--force")
    assert row == {"member": "b", "result": "done", "detail": "reinitialize started", "status": 200}
    assert prod.run("reinit", "b", "--force", "-f", "tsv").stdout.endswith("b\tdone\treinitialize started\n")


def test_only_accept_data_loss_overrides_the_wait_for_evidence_and_it_says_what_is_lost(prod: FakeCluster) -> None:
    prod.agent("b").answers["POST", "/reinitialize"] = (200, "reinitialize started")
    assert "is lost" not in prod.run("reinit", "b", "--force").output
    assert "Whatever only b has is lost" in prod.run("reinit", "b", "--force", "--accept-data-loss").output
    assert [body.get("accept_data_loss") for _, _, body in prod.agent("b").changes()] == [None, True]
