"""What a member reports to the partner, and makes of its reports. The views are written as scenarios."""

from dataclasses import replace

import pytest

from pgctl.ha import update_memory
from pgctl.ha.failover import succession
from pgctl.ha.reporting import member_key
from pgctl.model.reports.partner import Contact
from pgctl.model.server.server_state import WalSender
from pgctl.model.settings.pair_setting import SLOT
from pgctl.pair.agent import partner_slot
from pgctl.pair.rules import reports
from tests.scenarios import reader
from tests.unit.pair.reports import PARTNER

SUPERSEDED = "server standby lsn 0/50; sync on published a,b; pair 4 forced"


def view_of(text):
    view = reader.read(text.split("; "))
    return replace(view, memory=update_memory.update(view, update_memory.OBSERVERS))


def report_of(text):
    view = view_of(text)
    return reports.own_report(view, view.settings.pair, "prod")


@pytest.mark.parametrize(
    ("text", "is_fenced"),
    [
        (f"host b; {SUPERSEDED}", True),
        (f"host b; cluster pause; {SUPERSEDED}", False),
        (f"host a; cluster pause; {SUPERSEDED}", True),
        (f"host b; promise a 20; {SUPERSEDED}", False),
        (f"host b; leader a; member a primary; {SUPERSEDED}", False),
    ],
)
def test_a_missing_lock_shows_a_stopped_primary_only_if_its_fence_has_acted(text, is_fenced):
    assert report_of(text).is_fenced is is_fenced


def test_a_lock_that_has_vanished_early_shows_no_stopped_primary(monkeypatch):
    monkeypatch.setattr(succession, "lease_left", lambda view: 5.0)
    assert not report_of(f"host b; {SUPERSEDED}").is_fenced


def test_a_paused_cluster_names_the_member_whose_fence_is_disarmed():
    assert report_of(f"host b; cluster pause; {SUPERSEDED}").paused_leader == "a"
    assert report_of(f"host b; {SUPERSEDED}").paused_leader == ""


@pytest.mark.parametrize(
    ("holder", "slot", "heard", "is_ended"),
    [
        ("dr2", SLOT, "heard 1", True),
        ("dr1", SLOT, "heard 1", False),
        ("pg_basebackup", SLOT, "heard 1", False),
        ("dr2", "other", "heard 1", False),
        ("dr2", SLOT, "heard 1 ago 9", False),
        ("dr2", SLOT, "heard 1 no-dcs", False),
    ],
)
def test_only_the_sender_of_a_former_standby_leader_is_ended(holder, slot, heard, is_ended):
    view = view_of(f"host a; leader a leased; lease 20; server primary lsn 0/50; pair 1; {heard}")
    sender = WalSender("replicator", holder, "10.0.1.2", "streaming", "async", 0, pid=7, slot=slot)
    view = replace(view, server=replace(view.server, senders=(sender,)))
    assert (partner_slot.former_sender(view) == sender) == is_ended


@pytest.mark.parametrize(("heard", "silent_for"), [("heard 1 ago 1", 0), ("heard 1 ago 40", 40)])
def test_the_next_leader_counts_the_partners_silence_from_where_the_last_one_did(heard, silent_for):
    view = view_of(f"host a; leader a leased; lease 20; server primary lsn 0/50; pair 1; {heard}")
    leaders_key = member_key.member(view)
    long_ago = Contact("p", PARTNER, heard_at=view.now - 900)
    contact = reports.with_leaders_contact(long_ago, leaders_key, view.now, view.wall)
    assert (contact.silent_for(view.now), contact.report) == (pytest.approx(silent_for, abs=1), None)
