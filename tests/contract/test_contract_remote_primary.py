"""`promote-cluster` tells a remote primary that has shut down from one that has crashed, by the standby's own WAL."""

import os
import signal
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from pgctl.dcs.store import Applied
from pgctl.model.server.server_config import StopMode
from pgctl.model.settings.settings_table import Settings, StandbyCluster
from pgctl.pair.agent import remote_primary
from pgctl.pair.operations import PromoteUnpaired
from pgctl.postgresql.sql import connection
from pgctl.primitives.errors import RequestRefused
from tests.contract.pg_fixtures import member, soon, stop_fast
from tests.contract.services import wait_for
from tests.unit.agent import site

pytestmark = [pytest.mark.contract, pytest.mark.pg(">= 13")]


def test_a_standby_cluster_is_promoted_only_after_the_shutdown_checkpoint(tmp_path, pg_bindir, monkeypatch):
    with member(tmp_path, "alpha", pg_bindir) as alpha, member(tmp_path, "beta", pg_bindir) as beta:
        beta.clone_of(alpha.bootstrap())
        settings = Settings(standby_cluster=StandbyCluster(host="alpha"))
        cluster = site.cluster("beta", leader="beta")._replace(settings=settings, config={"standby_cluster": {}, "ttl": 30})
        view = SimpleNamespace(me="beta", settings=settings, server=beta.look())
        store = Mock(**{"read.return_value": cluster, "change_config.return_value": Mock(Applied)})
        services = Mock(server=beta.server, store=store, published_state=SimpleNamespace(last_view=view))
        monkeypatch.setattr(remote_primary.remote_primary, "upstream", lambda _: alpha.upstream())

        def outcome():
            try:
                remote_primary.promote(services, Mock(body=PromoteUnpaired(expects_all_wal=True)))
            except RequestRefused as refusal:
                store.change_config.assert_not_called()
                return refusal.message
            assert store.change_config.call_args.args[1] == {"ttl": 30}
            return "promoted"

        wait_for(lambda: "still accepts writes" in outcome(), what="the primary's answer")
        alpha.sql("CHECKPOINT")
        assert beta.caught_up(alpha)
        alpha.server.stop(StopMode.IMMEDIATE, deadline=soon())
        assert "has not replayed its shutdown checkpoint" in outcome()

        alpha.server.start(alpha.primary_conf(), deadline=soon())
        beta.sql("ALTER SYSTEM SET wal_retrieve_retry_interval = '50ms'")
        beta.sql("SELECT pg_reload_conf()")
        assert beta.caught_up(alpha)
        with connection.local(alpha.server.configured(), "inspection", soon()):  # a smart shutdown waits for this session
            (postmaster,) = alpha.sql("SELECT split_part(pg_read_file('postmaster.pid'), E'\\n', 1)::int")[0]
            os.kill(postmaster, signal.SIGTERM)
            wait_for(lambda: "is starting or shutting down" in outcome(), what="the refusal of the login")
        stop_fast(alpha)
        wait_for(lambda: outcome() == "promoted", what="the shutdown checkpoint")
