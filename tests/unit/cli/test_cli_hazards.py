"""A switchover to a member that has all WAL, and would still be a bad primary."""

from contextlib import closing

from tests.unit.cli.fake_cluster import FakeCluster


def test_a_member_that_no_proxy_reaches_is_refused_unless_that_is_allowed(tmp_path):
    with closing(FakeCluster(tmp_path)) as prod:
        prod.create({"proxy": {"hosts": {"a": "192.0.2.1", "b": "192.0.2.2"}}})
        for words in (("--candidate", "c"), ()):
            refused = prod.run("switchover", "--force", *words)
            assert refused.exit_code == 1 and "c is reached by no proxy" in refused.stderr
        assert not any(agent.changes() for agent in prod.agents.values())
        assert "proxy" not in prod.run("switchover", "--dry-run", "--candidate", "b").stderr
        allowed = prod.run("switchover", "--dry-run", "--candidate", "c", "--allow-hazard")
        assert "c will be promoted" in allowed.stdout and "c is reached by no proxy" in allowed.stderr
