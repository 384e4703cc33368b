"""Members in two sites, on real servers: where the synchronous standby is, a switchover to a site, and the loss of one."""

import json

import pytest

from tests.e2e import editing
from tests.e2e.writer import Writer

pytestmark = pytest.mark.e2e


def start_in_sites(build, mode):
    """Returns a cluster, its primary and that one's neighbour in the site east, and its member in the site west."""
    cluster = build(settings={"synchronous_mode": mode})
    for name, site in zip(cluster.names, ("east", "east", "west"), strict=True):
        editing.edit(cluster.plan, name, lambda document, site=site: document.update(site=site))
    cluster.start()
    remote = cluster.names[2]
    if cluster.wait_leader() == remote:
        cluster.wait_settled()
        switch_over(cluster, "east")
    leader = cluster.wait_leader()
    (neighbour,) = set(cluster.names) - {leader, remote}
    return cluster, leader, neighbour, remote


def wait_for_synchronous(cluster, *names):
    """Waits until `/sync` lists these standbys, and PostgreSQL waits for them and for no others."""

    def reached():
        state = cluster.read()
        if state is None or state.leader is None or (state.sync.leader, state.sync.standbys) != (state.leader.name, names):
            return False
        waited_for = "SELECT application_name FROM pg_stat_replication WHERE sync_priority > 0 ORDER BY 1"
        return cluster.query(state.leader.name, waited_for) == [(name,) for name in names]

    cluster.wait(f"commits wait for {names}", reached)


def switch_over(cluster, site):
    done = cluster.pgctl("switchover", "--site", site, "--force")
    assert done.returncode == 0, done.stdout + done.stderr + cluster.last_words()


def set_cross_site(cluster, value):
    done = cluster.pgctl("edit-config", "-s", f"synchronous_cross_site={value}", "--yes")
    assert done.returncode == 0, done.stdout + done.stderr


def loss_of_east(cluster):
    east, *_ = json.loads(cluster.pgctl("status", "-f", "json").stdout)["sites"]
    assert east["site"] == "east"
    return east


def test_the_mode_changes_under_load_and_the_other_site_takes_over_with_every_commit(build):
    """The neighbour is up first, and would satisfy `ANY 1` if it were listed."""
    cluster, leader, neighbour, remote = start_in_sites(build, "quorum")
    wait_for_synchronous(cluster, remote)
    assert cluster.api_document(remote, "/patroni")["site"] == "west"
    assert cluster.read().status.current_site == "east"
    with Writer(cluster) as writer:
        writer.wait_more(20)
        set_cross_site(cluster, "local_only")
        wait_for_synchronous(cluster, neighbour)
        assert "no copy in another site" in loss_of_east(cluster)["text"]
        writer.wait_more(20)
        set_cross_site(cluster, "remote_only")
        wait_for_synchronous(cluster, remote)
        east = loss_of_east(cluster)
        assert (east["survived"], east["lossless"]) == (True, True), east
        writer.wait_more(20)
        for name in (neighbour, leader):
            cluster.lose_host(name)
        for name in (neighbour, leader):
            cluster.end_lease(name)
        assert cluster.wait_leader(other_than=leader) == remote
        writer.wait_more(20)
    assert writer.lost() == ()


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["on", "quorum"])
def test_a_switchover_goes_to_the_site_and_the_synchronous_standby_follows(build, mode):
    cluster, leader, neighbour, remote = start_in_sites(build, mode)
    wait_for_synchronous(cluster, remote)
    with Writer(cluster) as writer:
        writer.wait_more(20)
        switch_over(cluster, "east")
        assert cluster.wait_leader() == leader, "it is in that site already"
        assert cluster.pgctl("switchover", neighbour, "--force").returncode == 0
        wait_for_synchronous(cluster, remote)
        cluster.wait_settled()
        switch_over(cluster, "west")
        assert cluster.wait_leader() == remote
        writer.wait_more(20)
    assert writer.lost() == ()


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["on", "quorum"])
def test_a_neighbour_is_synchronous_only_while_the_other_site_is_lost(build, mode):
    cluster, _, neighbour, remote = start_in_sites(build, mode)
    wait_for_synchronous(cluster, remote)
    with Writer(cluster) as writer:
        writer.wait_more(20)
        cluster.lose_host(remote)
        wait_for_synchronous(cluster, neighbour)
        writer.wait_more(20)
        assert loss_of_east(cluster)["survived"] is False
        cluster.start_agent(remote)
        wait_for_synchronous(cluster, remote)
        writer.wait_more(20)
    assert writer.lost() == ()
