"""`pgctl status` says whether fast failover is in effect, and if not why."""

import pytest

from pgctl.model.settings.settings_table import SyncMode
from pgctl.model.stored.sync import SyncState
from pgctl.verdict.judge import judge
from tests.unit.verdict.readings import healthy, read


def said(*, kinds=("etcd3",) * 3, standbys=("b",), local_commits="", **settings):
    cluster = healthy()
    cluster = cluster._replace(
        members=tuple(each._replace(fast_failover_on=kind) for each, kind in zip(cluster.members, kinds, strict=True)),
        settings=cluster.settings._replace(**{"synchronous_mode": SyncMode.ON, "fast_failover": True, **settings}),
        sync=SyncState("a", standbys),
        status=cluster.status._replace(local_commits=local_commits),
    )
    return dict(judge(read(cluster)).lines).get("Fast failover")


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ({}, "in effect, after 1.5 s of silence"),
        ({"host_silence_timeout": 0.2}, "in effect, after 1 s of silence"),
        ({"fast_failover": False}, None),
        ({"host_silence_timeout": 0}, "not in effect: host_silence_timeout is 0"),
        ({"pause": True}, "not in effect: the cluster is in maintenance mode"),
        ({"synchronous_mode": SyncMode.OFF}, "not in effect: replication is asynchronous"),
        ({"synchronous_mode": SyncMode.QUORUM}, "not in effect: it does not work with quorum commit"),
        ({"local_commits": "role app"}, "not in effect: role app lowers synchronous_commit, so that commits do not wait"),
        ({"kinds": ("consul",) * 3}, "not in effect: it needs etcd3 as the DCS, not consul"),
        (
            {"kinds": ("etcd3", "etcd3", "")},
            "not in effect: it is not applied yet on c, or not supported there, as by Patroni",
        ),
        ({"standbys": ()}, "not in effect: there is no synchronous standby"),
    ],
)
def test_status_says(given, expected):
    assert said(**given) == expected
