"""The keys that each release has left in the DCS are read, and lose nothing when this one writes them again.

`released/*/keys.json` has the keys of a demo with two members, after a switchover and two changes of its settings.
"""

import json
from pathlib import Path

import pytest

from pgctl.dcs import cluster_store, keys
from pgctl.dcs.store import Item, Snapshot
from pgctl.model.documents import cluster_documents, member_document
from pgctl.model.event_history import events
from pgctl.model.event_history.events import EventKind
from pgctl.model.settings import settings_document
from pgctl.model.stored import drains

RELEASES = sorted(Path(__file__).parent.glob("released/*/keys.json"))
WRITE = {
    keys.STATUS: lambda cluster: cluster_documents.write_status(cluster.status),
    keys.SYNC: lambda cluster: cluster_documents.write_sync(cluster.sync),
    keys.HISTORY: lambda cluster: cluster_documents.write_history(cluster.history),
    keys.FAILOVER: lambda cluster: cluster_documents.write_failover_request(cluster.failover_request),
    keys.FAILSAFE: lambda cluster: cluster_documents.write_failsafe(cluster.failsafe),
    keys.PROMOTION: lambda cluster: cluster_documents.write_timeline_claim(cluster.timeline_claim),
    keys.EVENTS: lambda cluster: events.write(cluster.event_history),
    keys.DRAINS: lambda cluster: drains.write(cluster.drains),
    "members/pg1": lambda cluster: member_document.write_member(cluster.member("pg1")),
    "members/pg2": lambda cluster: member_document.write_member(cluster.member("pg2")),
}


@pytest.fixture(params=RELEASES, ids=lambda path: path.parent.name)
def stored(request):
    return json.loads(request.param.read_text())


def read(stored):
    snapshot = Snapshot({key: Item(text, 1) for key, text in stored.items()}, 1)
    config = cluster_documents.read_config(stored[keys.CONFIG])
    settings, problems = settings_document.read(config)
    assert not problems and not cluster_store.malformed_documents(snapshot)
    return cluster_store.build_cluster("demo", snapshot, settings, config)


def limited_to(written, released):
    """Returns the written document without the fields that were added since the released one."""
    if isinstance(released, dict) and isinstance(written, dict):
        return {name: limited_to(value, released[name]) for name, value in written.items() if name in released}
    if isinstance(released, list) and isinstance(written, list) and len(written) == len(released):
        return list(map(limited_to, written, released))
    return written


def test_the_cluster_is_understood(stored):
    cluster = read(stored)
    assert cluster.leader_member.role == "primary" and cluster.leader_member.timeline == 2
    assert cluster.settings.postgresql["parameters"]["work_mem"] == "8MB"
    assert cluster.failover_request.scheduled_at.year == 2099
    assert EventKind.SWITCHOVER in {event.what for event in cluster.event_history.events}


def test_each_key_is_written_again_with_all_that_it_had(stored):
    cluster = read(stored)
    for key in stored.keys() - {keys.CONFIG, keys.INITIALIZE, keys.LEADER}:
        released = json.loads(stored[key])
        assert limited_to(json.loads(WRITE[key](cluster)), released) == released, key
