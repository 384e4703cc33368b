"""The verdict says for each site whether the cluster survives its loss."""

from dataclasses import replace

import pytest

from pgctl.cli.output import formats
from pgctl.cli.output.formats import Format
from pgctl.cli.views import verdict_view
from pgctl.model.documents import tags
from pgctl.model.reports.dcs_servers import DcsServer, DcsServers, Health
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.settings.settings_table import CrossSite, Settings, SyncMode
from pgctl.model.stored.sync import SyncState
from pgctl.verdict import judge, sites
from tests.unit.agent import site as clusters
from tests.unit.verdict.readings import healthy, read

ON = Settings(synchronous_mode=SyncMode.ON)
QUORUM = Settings(synchronous_mode=SyncMode.QUORUM)
THREE = {"a": "east", "b": "west", "c": "north"}
TWO_AND_WITNESSES = {"a": "east", "b": "east", "c": "west"}
SURVIVES = "the cluster survives its loss: "
DOES_NOT = "the cluster does not survive its loss: "


def reading(site_of, settings=ON, standbys="b", quorum=0, etcd=None, down="", lost=""):
    """The primary is a. Each member has an etcd member, unless `etcd` names them."""
    cluster = clusters.cluster(*site_of, leader="a", settings=settings, sync=SyncState("a", tuple(standbys), quorum))
    for name, site in site_of.items():
        cluster = clusters.changed(cluster, name, site=site)
    cluster = cluster._replace(status=cluster.status._replace(current_site=site_of["a"]))
    votes = tuple(EtcdStatus(name, "", "no answer" if name in down else "") for name in (site_of if etcd is None else etcd))
    return read(cluster, etcd_members=votes, lost=lost)


def texts(*arguments, **options):
    return {loss.site: loss.text for loss in sites.losses(reading(*arguments, **options))}


def with_witnesses(settings):
    return {"settings": settings._replace(witness_sites={"v": "north", "w": "west", "gone": "south"}), "etcd": "abcvw"}


def test_three_sites_survive_the_loss_of_each():
    assert texts(THREE) == {
        "east": f"{SURVIVES}b takes over, with every acknowledged commit",
        "north": f"{SURVIVES}a remains the leader",
        "west": f"{SURVIVES}a remains the leader",
    }


def test_the_site_with_most_members_of_etcd_must_not_be_lost():
    assert texts({"a": "east", "b": "west", "c": "west"}) == {
        "east": f"{SURVIVES}b takes over, with every acknowledged commit",
        "west": f"{DOES_NOT}etcd would have no quorum with 1 of its 3 members",
    }


def test_a_member_of_etcd_that_is_down_does_not_count():
    losses = sites.losses(reading(THREE, down="c"))
    assert {loss.site: loss.survived for loss in losses} == {"east": False, "north": True, "west": False}


@pytest.mark.parametrize(
    ("settings", "standbys", "quorum", "expected"),
    [
        (ON, "c", 0, f"{SURVIVES}c takes over, with every acknowledged commit"),
        (ON, "b", 0, f"{DOES_NOT}a commit may have no copy in another site"),
        (ON, "", 0, f"{DOES_NOT}a commit may have no copy in another site"),
        (QUORUM, "bc", 1, f"{DOES_NOT}a commit may have no copy in another site"),
        (QUORUM, "bc", 0, f"{SURVIVES}c takes over, with every acknowledged commit"),
        (Settings(), "", 0, f"{SURVIVES}c takes over, but the last commits may be lost"),
        (ON._replace(pause=True), "c", 0, f"{DOES_NOT}there is no automatic failover in maintenance mode"),
    ],
)
def test_the_copies_of_a_commit_count(settings, standbys, quorum, expected):
    losses = texts(TWO_AND_WITNESSES, standbys=standbys, quorum=quorum, **with_witnesses(settings))
    assert losses.keys() == {"east", "north", "west"}
    assert losses["east"] == expected


def test_strict_mode_needs_a_standby_afterwards():
    losses = texts(TWO_AND_WITNESSES, standbys="c", **with_witnesses(ON._replace(synchronous_mode_strict=True)))
    assert losses["east"].startswith(f"{DOES_NOT}commits would wait")
    assert losses["west"] == f"{SURVIVES}a remains the leader"


def test_a_standby_that_could_not_take_over_is_named():
    assert texts(THREE, lost="b", down="")["east"].startswith(f"{DOES_NOT}no standby in another site could take over (b is")


def test_one_site_has_no_standby_elsewhere():
    assert texts({"a": "east", "b": "east"}, etcd="") == {"east": f"{DOES_NOT}no other site has a standby"}


def test_an_external_dcs_is_not_known_to_survive():
    assert texts(THREE, etcd="")["west"] == "the cluster survives its loss if the DCS keeps its quorum: a remains the leader"


@pytest.mark.parametrize(("site_of", "etcd", "unplaced"), [({**THREE, "c": None}, "abc", "c"), (THREE, "abcvw", "v, w")])
def test_a_host_without_a_site_makes_the_answer_unknown(site_of, etcd, unplaced):
    losses = sites.losses(reading(site_of, etcd=etcd))
    assert losses and all(loss.survived is None and loss.text.endswith(f"known for {unplaced}") for loss in losses)


def test_nothing_is_promised_while_the_leader_is_lost():
    assert texts(THREE, lost="a") == {}


def test_status_shows_the_sites_to_people_and_to_programs():
    seen = reading(THREE)
    output = verdict_view.render(seen, judge.judge(seen))
    text = formats.format_output(output, Format.PRETTY)
    assert f"Site west: {SURVIVES}a remains the leader" in text and "| east  | a " in text
    assert [member["site"] for member in output.value["members"]] == ["east", "west", "north"]
    assert [(each["site"], each["survived"], each["lossless"]) for each in output.value["sites"]][0] == ("east", True, True)


def test_a_cluster_without_sites_hears_nothing_of_them():
    seen = read(clusters.changed(healthy(), "b", tags=tags.read({"zone": "east"})))
    output = verdict_view.render(seen, judge.judge(seen))
    assert "site" not in (formats.format_output(output, Format.PRETTY) + repr(output.value)).lower()


def test_local_only_is_named_as_the_reason_why_no_other_site_takes_over():
    found = texts(TWO_AND_WITNESSES, **with_witnesses(ON._replace(synchronous_cross_site=CrossSite.LOCAL_ONLY)))
    assert found["east"] == f"{DOES_NOT}a commit may have no copy in another site, as synchronous_cross_site is local_only"


@pytest.mark.parametrize(("mode", "survived"), [(CrossSite.REMOTE_ONLY, False), (CrossSite.PREFER_REMOTE, True)])
def test_in_strict_mode_only_an_allowed_standby_lets_commits_continue(mode, survived):
    strict = with_witnesses(ON._replace(synchronous_mode_strict=True, synchronous_cross_site=mode))
    losses = {loss.site: loss for loss in sites.losses(reading(TWO_AND_WITNESSES, standbys="c", **strict))}
    assert losses["west"].survived is survived
    assert ("commits would wait" in losses["west"].text) is not survived


def test_the_forecast_names_a_mode_that_leaves_no_standby():
    verdict = judge.judge(reading(THREE, ON._replace(synchronous_cross_site=CrossSite.LOCAL_ONLY), standbys=""))
    assert verdict.level == "degraded" and not verdict.failover.candidates
    assert "b is not synchronous, because synchronous_cross_site is local_only" in verdict.failover.text


@pytest.mark.parametrize(("mode", "waits"), [(CrossSite.LOCAL_ONLY, True), (CrossSite.PREFER_LOCAL, False)])
def test_the_forecast_says_if_the_new_primary_would_have_no_standby_in_strict_mode(mode, waits):
    strict = with_witnesses(ON._replace(synchronous_mode_strict=True, synchronous_cross_site=mode))
    failover = judge.judge(reading(TWO_AND_WITNESSES, **strict)).failover
    assert failover.candidates == ("b",) and ("commits would then wait" in failover.text) is waits


def test_the_servers_of_another_dcs_are_lost_with_the_hosts_that_they_share():
    servers = tuple(DcsServer(f"server {name}", "", Health.UP, members=(name,)) for name in "abc")
    found = sites.losses(replace(reading(TWO_AND_WITNESSES, standbys="c", etcd=""), dcs=DcsServers("Consul", servers)))
    assert [loss.text for loss in found] == [
        f"{DOES_NOT}Consul would lose its quorum: 1 of its 3 members would be left",
        "the cluster survives its loss if the DCS keeps its quorum: a remains the leader",
    ]
