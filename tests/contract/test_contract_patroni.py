"""The simulator's Patroni and the real one, under one contract: the same answers, and the same keys at the same moments.

Where the two differ, the real one is right, and the model is to be mended. A real cluster is slow to make, so one test
plays all steps.
"""

import json
from contextlib import ExitStack

import pytest

from tests.contract.patroni_labs import ModelLab, RealLab
from tests.e2e import patroni_peer
from tests.sim.patroni_model import OLD, VERSIONS

pytestmark = [pytest.mark.contract, pytest.mark.timeout(600)]

NEW = VERSIONS[0]
REAL = [pytest.mark.pg(">= 13"), pytest.mark.store("etcd3")]
UNMET = (503, "restart conditions are not satisfied")
BUSY = (503, "restart already in progress")
IF_PENDING = {"restart_pending": True}


@pytest.mark.parametrize(
    ("kind", "version"),
    [
        ("model", NEW),
        ("model", OLD),
        pytest.param("real", NEW, marks=REAL),
        pytest.param("real", OLD, marks=[*REAL, pytest.mark.slow]),
    ],
)
def test_what_the_command_line_meets(kind, version, tmp_path, monkeypatch):
    with ExitStack() as stack:
        if kind == "real":
            patroni_peer.use_release("3.0" if version == OLD else "4", monkeypatch)
        lab = RealLab(tmp_path, stack) if kind == "real" else ModelLab(version, stack)
        _has_its_fields(lab, version)
        _lacks_our_routes(lab)
        _refuses(lab, version)
        _schedules_a_restart(lab)
        _reinitializes(lab)
        _switches_over_and_fails_back(lab)
        _has_a_late_key_during_a_restart(lab)
        _stays_down_after_a_failed_restart(lab, version)


def _streams(lab, member, upstream):
    senders = lab.status(upstream).get("replication", ())
    is_sent_to = any((each["application_name"], each["state"]) == (member, "streaming") for each in senders)
    return is_sent_to and lab.key(member)["state"] == "running" and {"timeline", "xlog_location"} <= lab.key(member).keys()


def _has_its_fields(lab, version):
    of_stream = set() if version == OLD else {"replication_state"}
    of_wal = set() if version == OLD else {"receive_lsn", "replay_lsn"}
    in_key = {"conn_url", "api_url", "state", "role", "version", "xlog_location", "timeline"}
    in_status = {"state", "role", "postmaster_start_time", "server_version", "xlog", "timeline", "dcs_last_seen"}
    in_status |= {"database_system_identifier", "patroni"}
    lab.until("the standby's key has all", lambda: lab.key(lab.standby).keys() == in_key | of_stream | of_wal)
    assert lab.key(lab.leader).keys() == in_key
    assert lab.status(lab.standby).keys() == in_status | of_stream
    status = lab.status(lab.leader)
    assert status.keys() == in_status | {"replication"}
    assert status["patroni"].keys() == ({"version", "scope"} if version == OLD else {"version", "scope", "name"})
    assert status["role"] == lab.key(lab.leader)["role"] == ("master" if version == OLD else "primary")


def _lacks_our_routes(lab):
    for path in ("/stop", "/drain", "/pause", "/config", "/prewarm", "/reconnect", "/reinitialize-check", "/upgrade"):
        assert lab.ask(lab.standby, "POST", path, {})[0] == 501, path
    for path in ("/pause", "/reinitialize"):
        assert lab.ask(lab.standby, "DELETE", path)[0] == 501, path
    codes = {"/patroni?detail=true": 200, "/replica": 200, "/primary": 503, "/explain": 503, "/dcs": 503, "/permission": 503}
    for path, code in codes.items():
        answer = lab.ask(lab.standby, "GET", path)
        assert (answer[0], json.loads(answer[1])["role"]) == (code, "replica"), path
        assert "pgctl" not in json.loads(answer[1])
    assert lab.ask(lab.standby, "POST", "/reload") == (202, "reload scheduled")


def _refuses(lab, version):
    leader, standby = lab.leader, lab.standby
    roles = "primary or replica" if version == OLD else "primary, standby_leader, or replica"
    bad_role = (400, f"PostgreSQL role should be either {roles}")
    to_itself = (503, "Switchover failed") if version == OLD else (400, "Switchover target and source are the same")
    for member, path, body, refusal in (
        (standby, "/restart", IF_PENDING, UNMET),
        (standby, "/restart", {"restart_pending": False}, UNMET),
        (standby, "/restart", {"role": "primary"}, UNMET),
        (standby, "/restart", {"postgres_version": "9.6.1"}, UNMET),
        (standby, "/restart", {"role": "master"}, UNMET if version == OLD else bad_role),
        (standby, "/restart", {"role": "standby_leader"}, bad_role if version == OLD else UNMET),
        (standby, "/restart", {"in_turn": True}, (400, "Unknown filter for the scheduled restart: in_turn")),
        (standby, "/restart", {"timeout": 0}, (400, "Timeout should be a positive number of seconds")),
        (leader, "/reinitialize", {}, (503, "I am the leader, can not reinitialize")),
        (leader, "/switchover", {"candidate": standby}, (400, "Switchover could be performed only from a specific leader")),
        (leader, "/switchover", {"leader": standby, "candidate": leader}, (412, "leader name does not match")),
        (leader, "/switchover", {"leader": leader, "candidate": "nobody"}, (412, "candidate does not exists")),
        (leader, "/switchover", {"leader": leader, "candidate": leader}, to_itself),
        (leader, "/failover", {"leader": leader}, (400, "Failover could be performed only to a specific candidate")),
    ):
        assert lab.ask(member, "POST", path, body) == refusal, body
    assert lab.ask(standby, "DELETE", "/restart") == (404, "no restarts are scheduled")
    assert lab.ask(leader, "DELETE", "/switchover") == (404, "no switchover is scheduled")


def _schedules_a_restart(lab):
    later = {"schedule": "2099-01-01T00:00:00+00:00"}
    assert lab.ask(lab.standby, "POST", "/restart", later) == (202, "Restart scheduled")
    assert lab.key(lab.standby)["scheduled_restart"].keys() == {"schedule", "postmaster_start_time"}
    assert lab.status(lab.standby)["scheduled_restart"] == later
    assert lab.ask(lab.standby, "POST", "/restart", later) == (409, "Another restart is already scheduled")
    assert lab.ask(lab.standby, "DELETE", "/restart") == (200, "scheduled restart deleted")
    assert "scheduled_restart" not in lab.key(lab.standby)


def _reinitializes(lab):
    started = lab.status(lab.standby)["postmaster_start_time"]
    with lab.held_in_start(lab.standby):
        assert lab.ask(lab.standby, "POST", "/reinitialize", {}) == (200, "reinitialize started")
        lab.until("the key shows it", lambda: lab.key(lab.standby)["state"] in ("creating replica", "starting"))
        assert "xlog_location" not in lab.key(lab.standby)
    lab.until("the clone streams", lambda: _streams(lab, lab.standby, lab.leader))
    assert lab.status(lab.standby)["postmaster_start_time"] != started


def _switches_over_and_fails_back(lab):
    answer = lab.ask(lab.leader, "POST", "/switchover", {"leader": lab.leader, "candidate": lab.standby})
    assert answer == (200, f'Successfully switched over to "{lab.standby}"')
    lab.until("the former leader streams", lambda: _streams(lab, lab.leader, lab.standby))
    lab.until("its key has the new timeline", lambda: lab.key(lab.leader).get("timeline") == 2)
    answer = lab.ask(lab.standby, "POST", "/failover", {"candidate": lab.leader})
    assert answer == (200, f'Successfully failed over to "{lab.leader}"')
    lab.until("the standby streams again", lambda: _streams(lab, lab.standby, lab.leader))
    lab.until("its key has the new timeline", lambda: lab.key(lab.standby).get("timeline") == 3)


def _make_restart_pending(lab, max_connections):
    """Afterwards the standby's next cycle is minutes away, unless something wakes it."""
    _configure(lab, loop_wait=1, postgresql={"parameters": {"max_connections": max_connections}})
    lab.until("the key shows a pending restart", lambda: "pending_restart" in lab.key(lab.standby))
    _configure(lab, loop_wait=300)
    lab.until("its cycles have ceased", lambda: lab.has_no_cycle(lab.standby, 3.0))


def _configure(lab, **settings):
    assert lab.ask(lab.standby, "PATCH", "/config", settings)[0] == 200


def _has_a_late_key_during_a_restart(lab):
    """The key says "running" throughout, and "not satisfied" is also the answer while the server is down."""
    standby = lab.standby
    _make_restart_pending(lab, 177)
    before = lab.key(standby)
    with lab.held_in_start(standby):
        with lab.held_before_stop(standby):
            restart = lab.begin(standby, "POST", "/restart", IF_PENDING)
            lab.until("the restart has begun", lambda: lab.status(standby)["state"] == "restarting")
            assert {"pending_restart", "xlog"} <= lab.status(standby).keys()
            assert lab.ask(standby, "POST", "/restart", IF_PENDING) == BUSY
            assert lab.ask(standby, "POST", "/reinitialize", {}) == BUSY
            assert lab.ask(standby, "DELETE", "/restart")[0] == 404
        lab.until("the server starts", lambda: lab.status(standby)["state"] == "starting")
        assert not {"pending_restart", "xlog", "postmaster_start_time"} & lab.status(standby).keys()
        assert lab.ask(standby, "POST", "/restart", IF_PENDING) == UNMET
        assert lab.ask(standby, "POST", "/restart", {}) == BUSY
        assert lab.key(standby) == before and before["state"] == "running"
    assert lab.answer(restart) == (200, "restarted successfully")
    assert lab.status(standby)["state"] == "running"
    lab.until("the end of the restart has woken it", lambda: "pending_restart" not in lab.key(standby))


def _stays_down_after_a_failed_restart(lab, version):
    standby = lab.standby
    failed = "restart failed (start failed)" if version == OLD else "restart failed"
    _make_restart_pending(lab, 188)
    with lab.unable_to_start(standby):
        assert lab.ask(standby, "POST", "/restart", IF_PENDING) == (503, "restart failed")
        lab.until("the key shows it", lambda: lab.key(standby)["state"] == failed)
        assert "pending_restart" not in lab.key(standby) | lab.status(standby)
        assert lab.ask(standby, "POST", "/restart", IF_PENDING) == UNMET
        refusal = (412, "switchover is not possible: no good candidates have been found")
        assert lab.ask(lab.leader, "POST", "/switchover", {"leader": lab.leader, "candidate": standby}) == refusal
