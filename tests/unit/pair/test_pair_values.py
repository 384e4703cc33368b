"""The record of a pair, the lag in seconds, and what the two sites share."""

import pytest

from pgctl.ha.failover import superseded
from pgctl.model.features.backups import BackupState
from pgctl.model.reports.partner import Lag, Report
from pgctl.model.settings import pair_setting
from pgctl.model.settings.pair_setting import Address, Pair, Step, Term
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.cluster import Cluster
from pgctl.pair import networks
from pgctl.pair.rules import following, lag, reports
from pgctl.pair.rules.lag import Sample
from pgctl.setup.cli import hosts
from pgctl.setup.proxy import programs


def test_a_record_is_read_as_it_was_written():
    term = Term(4, 3, 0x3000028, forced=True, since=1.5)
    members = {"dr1": Address("https://dr1:8008/patroni", "postgres://dr1:5432/postgres")}
    pair = Pair("id", "dr", True, term, Step.HANDED_OVER, members=members, proxy=Proxy({"dr1": "192.0.2.4"}))
    assert pair_setting.read(pair_setting.to_mapping(pair)) == pair


@pytest.mark.parametrize("change", [{"id": ""}, {"term": {"number": 0}}, {"term": 2}, {"step": "other"}])
def test_a_damaged_record_is_not_taken_for_the_first_term(change):
    with pytest.raises(ValueError, match="not as the agents write it"):
        pair_setting.read({"id": "id", "partner": "dr", "term": {"number": 2}, **change})


def test_the_lag_is_the_time_since_the_primary_passed_the_position():
    samples = (Sample(0.0, 1000), Sample(10.0, 2000), Sample(20.0, 3000))
    assert lag.measure(samples, Report("id", "dr", "dr1", received=3000, replayed=1500)) == Lag(15.0, 1500, 0.0, 0)


def test_an_idle_primary_is_not_ahead():
    samples = (Sample(0.0, 1000), Sample(600.0, 1000))
    assert lag.measure(samples, Report("id", "dr", "dr1", received=1000, replayed=1000)) == Lag()


def test_a_long_outage_keeps_a_bounded_number_of_samples_and_the_oldest():
    samples = ()
    for second in range(1200):
        samples = lag.with_sample(samples, Sample(second, 1000 + second), 1000)
    assert len(samples) < 510 and samples[0].at == 0


def test_each_site_keeps_its_own_settings():
    own = {"ttl": 9, "loop_wait": 2, "proxy": "ours"}
    primary = {"ttl": 20, "proxy": "theirs", "pause": True, "slots": {"cdc": {}}}
    assert following.with_shared_settings(own, primary) == {"ttl": 20, "proxy": "ours"}


def test_lines_for_samenet_are_repeated_once_for_each_site():
    config = {"postgresql": {"pg_hba": ["hostssl shop shop samenet md5", "host all all 0.0.0.0/0 reject"]}}
    both = networks.with_hba_lines_for(config, ["192.0.2.0/24", "198.51.100.0/24"])
    addresses = [line.split()[3] for line in both["postgresql"]["pg_hba"]]
    assert addresses == ["samenet", "192.0.2.0/24", "198.51.100.0/24", "0.0.0.0/0"]
    assert networks.with_hba_lines_for(both, ["192.0.2.0/24"]) == both


def test_the_proxy_finds_a_primary_at_the_other_site_and_keeps_readers_at_its_own():
    site = programs.ThisHost(
        "db1", "192.0.2.1/24", "", False, 5432, ("postgres", ""), (), partner_hosts=(("dr1", "10.0.0.1"),)
    )
    (file,) = programs.files(programs.HAPROXY, Proxy({"db1": "192.0.2.1"}), site, hosts.LAYOUT)
    assert "server dr1 10.0.0.1:5002 track is_primary/dr1" in file.text
    assert "is_standby/dr1" not in file.text


def test_a_standby_cluster_keeps_the_highest_timeline_that_it_was_told():
    told = Report("id", "prod", "a", repositories=("keys", ""), highest_timeline=6)
    state = reports.with_repositories(BackupState(), told)
    assert (state.first.configuration, state.first.highest_timeline) == ("keys", 6)
    assert reports.with_repositories(state, told._replace(highest_timeline=0)) == state, "as by an earlier release"


@pytest.mark.parametrize(
    ("change", "is_kept"), [({}, True), ({"term": Term(1)}, False), ({"id": "earlier"}, False), ({"first": False}, False)]
)
def test_only_a_later_term_of_this_cluster_replaces_the_stored_one(change, is_kept):
    stored = Pair("id", "dr", True, Term(2))
    known = stored._replace(term=Term(5, forced=True))._replace(**change)
    cluster = superseded.with_latest_record(Cluster("prod", settings=Settings(pair=stored)), Settings(pair=known))
    assert cluster.settings.pair == (known if is_kept else stored)
