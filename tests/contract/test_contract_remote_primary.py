"""`promote-cluster` tells a remote primary that has shut down from one that has crashed, by the standby's own WAL."""

from types import SimpleNamespace

import pytest

from pgctl.model.server.server_config import StopMode
from pgctl.pair.agent import remote_primary
from pgctl.pair.cli import remote
from pgctl.primitives.errors import RequestRefused
from tests.contract.pg_fixtures import member, soon, stop_fast
from tests.contract.services import wait_for
from tests.unit.agent import site

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]


def test_a_standby_cluster_is_promoted_only_after_the_shutdown_checkpoint(tmp_path, pg_bindir, monkeypatch):
    with member(tmp_path, "alpha", pg_bindir) as alpha, member(tmp_path, "beta", pg_bindir) as beta:
        beta.clone_of(alpha.bootstrap())
        cluster = site.cluster("beta", leader="beta")
        published = SimpleNamespace(last_view=SimpleNamespace(last_read=cluster, server=beta.look()))
        services = SimpleNamespace(server=beta.server, published_state=published)
        monkeypatch.setattr(remote_primary.remote_primary, "upstream", lambda _: alpha.upstream())
        monkeypatch.setattr(remote_primary, "_hazard_and_losses", lambda *_: (None, ()))
        monkeypatch.setattr(remote.roles, "request", lambda *_: remote_primary.examine(services, None))

        def outcome():
            try:
                return remote.check(SimpleNamespace(warn=print), cluster, allow_hazard=False) or ""
            except RequestRefused as refusal:
                return refusal.detail

        wait_for(lambda: "still accepts writes" in outcome(), what="the primary's answer")
        alpha.sql("CHECKPOINT")
        assert beta.caught_up(alpha)
        alpha.server.stop(StopMode.IMMEDIATE, deadline=soon())
        assert "has not replayed its shutdown checkpoint" in outcome()

        alpha.server.start(alpha.primary_conf(), deadline=soon())
        beta.sql("ALTER SYSTEM SET wal_retrieve_retry_interval = '50ms'")
        beta.sql("SELECT pg_reload_conf()")
        assert beta.caught_up(alpha)
        stop_fast(alpha)
        wait_for(lambda: "has replayed all its WAL" in outcome(), what="the shutdown checkpoint")
