"""What is written into a store that has lost the cluster's settings."""

import pytest

from pgctl.ha.actions import standby_cluster
from pgctl.ha.replication import remote_primary
from pgctl.ha.types.view import View
from tests.scenarios import reader

REMOTE = {"standby_cluster": {"host": "10.9.9.9"}}


def _view(server: str, cluster: str = "") -> View:
    return reader.read(["host a bootstrap", f"cluster noconfig {cluster}", f"server {server}"])


def test_the_copy_beside_the_data_wins_over_the_first_settings() -> None:
    assert remote_primary.initial_config(_view("primary")) == {"ttl": 30}
    assert remote_primary.initial_config(_view("primary kept")) == {"pause": False}


@pytest.mark.parametrize(("server", "kept"), [("primary", {}), ("standby", REMOTE)])
def test_a_primary_does_not_become_a_standby_cluster_again(server: str, kept: dict[str, object]) -> None:
    assert remote_primary.initial_config(_view(f"{server} kept", "remote 10.9.9.9")) == {"pause": False, **kept}


def test_a_demotion_may_disconnect_its_members_even_if_their_keys_have_expired() -> None:
    view = reader.read(["host a", "cluster remote 10.9.9.9 failsafe a,b,c", "member b", "leader a leased", "server primary"])
    (start,) = standby_cluster.stop_primary(view).effects
    assert start.job.dispensable == ("b", "c")
