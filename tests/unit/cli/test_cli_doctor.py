"""doctor: each check by the program itself, over documents in a store and agents that answer."""

import json
import subprocess
import time
from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from pgctl.cli.doctor import checks, read
from pgctl.model.documents import report_document
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.rest import certificates
from pgctl.verdict.reading import Certificate, LocalAgent, LoginProblem, Reading
from tests.unit.cli.fake_cluster import OPTIME, FakeCluster

GB = 1024**3
BACKED_UP = {"postgresql": {"backup_repository": "/backups"}}
NOW = datetime(2030, 1, 1, tzinfo=UTC)


def found(cluster: FakeCluster, *arguments: str) -> dict[str, dict[str, str]]:
    """The findings by check and member, without the one that each cluster here has: it takes no backups."""
    result = cluster.run("doctor", *arguments, "--json")
    assert "bug in pgctl" not in result.stderr
    rows = json.loads(result.stdout)
    assert result.exit_code in (int(any(row["severity"] == "error" for row in rows)), 4)
    return {f"{row['check']} {row['member']}".strip(): row for row in rows if row["check"] != "no-backups"}


def answers(cluster: FakeCluster, name: str, **fields: object) -> None:
    """Changes what the member's agent answers."""
    status, body = cluster.agent(name).answers["GET", "/patroni"]
    cluster.agent(name).answers["GET", "/patroni"] = (status, {**body, **fields})


def test_a_healthy_cluster_has_no_findings(prod: FakeCluster) -> None:
    prod.create(BACKED_UP)
    result = prod.run("doctor")
    assert (result.exit_code, result.stdout) == (0, "prod: no errors, no warnings\n")
    assert "no agent's configuration was checked" in result.stderr
    assert found(prod, "prod") == {}
    assert not any(agent.changes() for agent in prod.agents.values())


def test_a_finding_says_what_is_seen_what_is_at_stake_and_what_to_do(prod: FakeCluster) -> None:
    prod.create({"pause": True, **BACKED_UP})
    prod.put("events", {"events": [{"at": "2030-01-01T10:00:00+00:00", "what": "pause", "by": "alice@db1"}], "seen": {}})
    result = prod.run("doctor")
    assert result.exit_code == 0
    assert result.stdout.splitlines() == [
        "warning: the cluster is in maintenance mode",
        "  seen: since 2030-01-01T10:00:00+00:00, by alice@db1",
        "  risk: No standby takes over if the leader fails.",
        "  do:   pgctl resume prod",
        "",
        "prod: degraded. Primary a accepts writes, but the cluster is in maintenance mode.",
        "prod: no errors, 1 warning",
    ]


def test_what_list_check_reports_is_an_error(prod: FakeCluster) -> None:
    prod.member("b", state="start failed", pgctl={"problems": ["the disk is full"]})
    prod.put("status", {"optime": OPTIME, "retain_slots": ["a", "b", "c", "gone"]})
    rows = found(prod)
    problems = [line.partition(": prod: ")[2] for line in prod.run("list", "--check").stderr.splitlines()]
    assert {rows["standby b"]["problem"], rows["standby gone"]["problem"]} == set(problems)
    assert "reinit" not in rows["standby b"]["remedy"]
    assert "its slot is kept for 30 min" in rows["standby gone"]["evidence"]


def test_a_silent_member_whose_agent_answers_cannot_reach_the_store(prod: FakeCluster) -> None:
    prod.create({"failsafe_mode": True})
    prod.put("failsafe", {name: prod.agent(name).url for name in "abc"})
    prod.store.delete("members/b", budget=5.0)
    row = found(prod)["standby b"]
    assert "its agent has not reported" in row["evidence"] and "replica and the state running" in row["evidence"]
    assert "journalctl -u patroni" in row["remedy"]
    prod.agent("b").answers["GET", "/patroni"] = (404, "")
    rows = found(prod)
    assert rows["standby b"]["remedy"].startswith("run `systemctl start patroni` on the") and "agent b" not in rows
    assert "forget" not in rows["standby b"]["remedy"], "a leader that runs Patroni would refuse that"


def test_without_a_leader(prod: FakeCluster) -> None:
    prod.store.delete("leader", budget=5.0)
    rows = found(prod)
    assert rows.keys() == {"leader", "standby a"} and rows["leader"]["problem"] == "the cluster has no leader"


def test_an_agent_that_does_not_answer_is_a_finding(prod: FakeCluster) -> None:
    prod.member("b", reachable=False)
    rows = found(prod)
    assert rows.keys() == {"agent b"} and "refused" in rows["agent b"]["evidence"]


@pytest.mark.parametrize(
    ("status", "said", "remedy"),
    [
        (401, "not authenticated", "set ctl.authentication here"),
        (403, "client certificate required", "ctl.certfile and ctl.keyfile"),
        (403, "Access is denied", "restapi.allowlist"),
        (502, "bad gateway", "systemctl start patroni"),
    ],
)
def test_an_agent_that_refuses_is_not_dead(prod: FakeCluster, status: int, said: str, remedy: str) -> None:
    prod.agent("b").answers["GET", "/patroni"] = (status, said)
    row = found(prod)["agent b"]
    assert remedy in row["remedy"] and str(status) in row["evidence"]
    assert ("refuses" in row["problem"]) is (status != 502)


def test_standbys_far_behind_in_replay(prod: FakeCluster) -> None:
    """Much WAL, or some for long; or replay is paused."""
    long_ago, now = "2020-01-01 00:00:00+00:00", datetime.now(UTC).isoformat()

    def replay(name: str, behind: int, last: str = now, **fields: object) -> None:
        xlog = {"received_location": OPTIME + 5 * GB, "replayed_location": OPTIME + 5 * GB - behind}
        answers(prod, name, xlog={**xlog, "replayed_timestamp": last, **fields})

    replay("b", GB)
    replay("c", 1000, long_ago)
    assert found(prod) == {}, "a busy standby; and one whose leader was idle, until now"
    replay("b", GB + 1)
    replay("c", 1000, paused=True)
    rows = found(prod)
    assert rows.keys() == {"replay b", "replay c"}
    assert "b has 1.0 GB of WAL that it has not replayed" in rows["replay b"]["problem"]
    assert "pg_stat_activity" in rows["replay b"]["remedy"]
    assert rows["replay c"]["remedy"] == "pgctl query prod -m c -c 'SELECT pg_wal_replay_resume()'"
    answers(
        prod, "c", pending_restart=True, pending_restart_reason={"max_connections": {"old_value": "100", "new_value": "150"}}
    )
    assert found(prod)["replay c"]["remedy"] == "pgctl restart prod c", "told to resume, it would shut down"
    replay("b", 20 * 1024**2, long_ago)
    answers(prod, "c", tags={"nofailover": True})
    rows = found(prod)
    assert "replay b" in rows and "2020-01-01 00:00:00" in rows["replay b"]["evidence"] and "replay c" not in rows


def test_nobody_could_take_over(prod: FakeCluster) -> None:
    prod.member("b", tags={"nofailover": True})
    assert found(prod) == {}
    answers(prod, "c", watchdog_failed=True)
    rows = found(prod)
    assert rows.keys() == {"successor", "unfit c"}
    assert "b has the tag nofailover. c has no working watchdog" in rows["successor"]["evidence"]


def test_a_cluster_of_one_is_warned_of(cluster: FakeCluster) -> None:
    cluster.put("initialize", "7300000000000000001")
    cluster.put("leader", "a")
    cluster.member("a", "primary")
    assert found(cluster)["successor"]["severity"] == "warning"
    cluster.put("status", {"optime": OPTIME, "retain_slots": ["a", "gone"]})
    rows = found(cluster)
    assert rows["standby gone"]["severity"] == "error" and "successor" not in rows


def test_a_standby_that_is_not_synchronous_now_may_be_fit(prod: FakeCluster) -> None:
    prod.create({"synchronous_mode": "on"})
    prod.put("sync", {"leader": "a", "sync_standby": "b"})
    assert found(prod) == {}


def test_slots_that_hold_wal(prod: FakeCluster) -> None:
    prod.create({"slots": {"reports": {"type": "physical"}}})
    for name in "abc":
        prod.member(name, "primary" if name == "a" else "replica", lag=-4 * GB)
    end = OPTIME + 4 * GB
    held = {"b": end - GB, "c": end - 2 * GB, "reports": end - 3 * GB, "old": 1}
    prod.put("status", {"optime": end, "slots": held})
    result = prod.run("doctor").stdout
    assert "the slot b " not in result
    assert "the slot c holds 2 GB of WAL\n  seen: it belongs to the member c" in result
    assert "no longer needed, run `pgctl edit-config prod -s slots.reports=null`" in result
    assert "no longer needed, run `pgctl query prod -r leader -c 'SELECT pg_drop_replication_slot($$old$$)'`" in result


def test_what_waits_and_what_has_no_effect(prod: FakeCluster) -> None:
    prod.create({"tttl": 3})
    reason = {"max_connections": {"old_value": "100", "new_value": "200"}}
    prod.member("b", pending_restart=True, pending_restart_reason=reason, pgctl={"warnings": ["anybody may change it"]})
    rows = found(prod)
    assert rows.keys() == {"restart", "open-api b", "settings"}
    assert rows["restart"]["evidence"] == "max_connections: 100 -> 200 (on b)"
    assert rows["restart"]["remedy"] == "pgctl restart prod --pending"


@pytest.mark.parametrize(
    ("fields", "check"),
    [
        ({"server_version": 160012}, "server-version"),
        ({"pgctl": {"version": "9.9"}}, "agent-version"),
    ],
)
def test_versions_apart(prod: FakeCluster, fields: Mapping[str, object], check: str) -> None:
    answers(prod, "c", **fields)
    rows = found(prod)
    assert rows.keys() == {check}
    assert "on a, b" in rows[check]["evidence"] and "on c" in rows[check]["evidence"]


@pytest.mark.parametrize(
    ("version", "check"),
    [
        ("0.1.0", "unsupported-agent c"),
        ("1.0.0", "unsupported-agent c"),
        ("1.0.1.dev20270105134604+gca0419b0", "unsupported-agent c"),
        ("1.0.1.dev20270105134605+gae2f61ff", "agent-version"),
        ("1.0.1.dev19700101000000+copy3fa2c1", "agent-version"),  # a copy whose files have lost their times
        ("1.0.1.dev0", "agent-version"),
        ("1.0.1", "agent-version"),
    ],
)
def test_an_agent_from_before_the_last_release_is_one_finding(prod: FakeCluster, version: str, check: str) -> None:
    answers(prod, "c", pgctl={"version": version, "installed": version})
    assert found(prod).keys() == {check}


def test_disks_archive_and_rewind(prod: FakeCluster) -> None:
    answers(prod, "a", pgctl={"disk": {"data": {"free": 50, "total": 100}, "pg_wal": {"free": 4, "total": 100}}})
    answers(prod, "b", pgctl={"disk": {"data": {"free": 10, "total": 100}}, "can_rewind": False})
    answers(prod, "c", pgctl={"archive_failure": "000000010000000000000001", "can_rewind": True, "disk": "?"})
    rows = found(prod)
    assert {name: row["severity"] for name, row in rows.items()} == {
        "disk a": "error",
        "disk b": "warning",
        "archive c": "warning",
        "rewind": "warning",
    }
    assert rows["disk a"]["problem"] == "a has 4 B left for its pg_wal"
    assert rows["rewind"]["remedy"] == "pgctl edit-config prod -s postgresql.use_pg_rewind=true"
    prod.create({"postgresql": {"use_pg_rewind": True}})
    answers(prod, "b", pgctl={"can_rewind": False})
    assert found(prod)["rewind"]["remedy"].startswith("install pg_rewind")
    prod.create({"postgresql": {"use_pg_rewind": True, "parameters": {"wal_log_hints": "off"}}})
    answers(prod, "b", pgctl={"can_rewind": False})
    assert found(prod)["rewind"]["remedy"] == "pgctl edit-config prod -p wal_log_hints=on"


def test_clocks_apart() -> None:
    dates = {"a": "Tue, 01 Jan 2030 00:00:02 GMT", "b": "Tue, 01 Jan 2030 00:01:00 GMT", "c": "", "d": "soon"}
    told = tuple(
        PeerStatus(name, True, date=date, report=report_document.read({"role": "replica"})) for name, date in dates.items()
    )
    (row,) = checks.findings(Reading("prod", NOW, answers=told))
    assert (row.check, row.member, row.problem) == ("clock", "b", "the clock of b is 58 s ahead")
    assert row.evidence == "compared with this host, a"


@pytest.mark.parametrize(
    ("refusal", "remedy"),
    [
        (
            'FATAL:  password authentication failed for user "rep"',
            "the configuration file of a, and run `pgctl reload prod a`",
        ),
        (
            'FATAL:  no pg_hba.conf entry for replication connection from host "10.0.0.5", user "rep", no encryption',
            "with the line `host replication rep 10.0.0.5/32 scram-sha-256`, in its configuration file",
        ),
        ("FATAL:  kein pg_hba.conf-Eintrag für Host »fe80::1%eth0«", "host replication rep fe80::1/128 scram-sha-256"),
        ('FATAL:  no pg_hba.conf entry for host "fe80::1%eth0"', "host replication rep fe80::1/128 scram-sha-256"),
        ("FATAL:  sorry, too many clients already", "raise max_connections"),
        ("FATAL:  the database system is starting up", "wait a moment"),
        ('FATAL:  role "rep" does not exist', 'CREATE ROLE "rep" LOGIN'),
    ],
)
def test_each_refused_login_has_its_own_remedy(refusal: str, remedy: str) -> None:
    login = LoginProblem("postgresql.authentication.replication", "rep", "the server of b", refusal)
    (row,) = checks.findings(Reading("prod", NOW, host=LocalAgent("a.yaml", "prod", "a", logins=(login,))))
    assert remedy in row.remedy and refusal in row.evidence


# --- without the store, and this host ---------------------------------------------------------------------------------


def test_without_the_store_the_members_are_asked(prod: FakeCluster) -> None:
    members = [{"name": name, "api_url": prod.agent(name).url} for name in "abc"]
    prod.agent("a").answers["GET", "/cluster"] = (503, {"scope": "prod", "members": members})
    answers(prod, "c", server_version=160012)
    late = prod.agent("c").answers["GET", "/patroni"]
    prod.agent("c").answers["GET", "/patroni"] = lambda _: time.sleep(0.3) or late  # --timeout has run out by then
    prod.use_agent_configuration("a")
    result = prod.run("--timeout", "0.1", "doctor", "-f", "json")
    assert result.exit_code == 4 and "checks that need the DCS were skipped" in result.stderr
    assert [row["check"] for row in json.loads(result.stdout)] == ["store", "server-version"]


def test_a_configuration_that_cannot_be_used_is_a_finding(prod: FakeCluster) -> None:
    prod.configure("name: a\nrestapi: {listen: nowhere:x}\npostgresql: {data_dir: /nowhere/data, lissten: 5432}\n")
    result = prod.run("doctor", "-f", "json")
    rows = json.loads(result.stdout)
    assert result.exit_code == 1
    assert {"configuration", "local-settings"} <= {row["check"] for row in rows}
    assert "restapi.listen" in result.stdout and "lissten" in result.stdout
    prod.configure("name: a\npostgresql: {data_dir: /nowhere/data}\nctl: {verify: perhaps}\n")
    result = prod.run("doctor")
    assert result.exit_code == 1 and "ctl.verify must be ca or full" in result.stdout


def test_a_file_for_the_agent_alone_is_no_fault_for_others(prod: FakeCluster, tmp_path: Path) -> None:
    (tmp_path / "key.pem").touch(mode=0o000)
    for place, fault in ((tmp_path / "key.pem", False), (tmp_path / "missing.pem", True)):
        prod.configure(f"name: a\nrestapi: {{keyfile: {place}}}\npostgresql: {{data_dir: /nowhere/data}}\n")
        assert (f"restapi.keyfile cannot be read: {place}" in prod.run("doctor", "--json").stdout) is fault


def test_an_open_api_is_told_once(prod: FakeCluster) -> None:
    open_to_all = "name: a\nrestapi: {listen: '0.0.0.0:8008'}\npostgresql: {data_dir: /nowhere/data}\n"
    prod.configure(open_to_all)
    assert "may change the cluster" in found(prod)["local-settings a"]["problem"]
    warning = "every host that reaches its REST API (0.0.0.0:8008) may change the cluster: set restapi.authentication"
    prod.member("a", "primary", pgctl={"warnings": [warning]})
    rows = found(prod)
    assert warning in rows["open-api a"]["problem"] and "local-settings a" not in rows


@pytest.mark.parametrize(("days", "severity"), [(40, None), (29, "warning"), (-1, "error")])
def test_certificates_that_end(days: int, severity: str | None) -> None:
    host = LocalAgent(
        "a.yaml", "prod", "a", (), (Certificate("restapi.certfile", "a.pem", NOW + timedelta(days=days, hours=1)),)
    )
    assert [row.severity for row in checks.findings(Reading("prod", NOW, host=host))] == ([severity] if severity else [])


def test_certificates_of_the_api_and_of_the_store_are_looked_at(prod: FakeCluster, tmp_path: Path) -> None:
    path = tmp_path / "a.pem"
    words = ["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=a", "-days", "10"]
    subprocess.run([*words, "-keyout", str(tmp_path / "key"), "-out", str(path)], check=True, capture_output=True)
    for section in (f"restapi: {{cafile: {path}}}", f"etcd3: {{host: '127.0.0.1:9', cert: {path}}}"):
        prod.configure(f"name: a\n{section}\npostgresql: {{data_dir: /nowhere/data}}\n")
        host = read.read_host(str(prod.config))
        assert host is not None
        assert [(each.config_key, each.path) for each in host.certificates] == [
            ("restapi.cafile" if "cafile" in section else "etcd3.cert", str(path))
        ]


@pytest.mark.parametrize(("key", "reported"), [("a", False), ("b", True), ("missing", False)])
def test_a_certificate_that_does_not_fit_its_key_is_named(prod: FakeCluster, tmp_path: Path, key, reported) -> None:
    for name in "ab":
        words = ["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=a", "-keyout", f"{name}.key"]
        subprocess.run([*words, "-out", f"{name}.pem"], cwd=tmp_path, check=True, capture_output=True)
    files = f"certfile: {tmp_path}/a.pem, keyfile: {tmp_path}/{key}.key"
    prod.configure(f"name: a\nrestapi: {{{files}}}\npostgresql: {{data_dir: /nowhere/data}}\n")
    assert ("restapi.certfile does not fit its key" in prod.run("doctor", "--json").stdout) is reported


def test_the_end_of_a_certificate_is_read(tmp_path: Path) -> None:
    """By UTCTime, and by GeneralizedTime from 2050 on."""
    words = ["openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=a", "-keyout", str(tmp_path / "key")]
    text = ""
    for days in ("10", "20000"):
        subprocess.run([*words, "-days", days, "-out", str(tmp_path / "a.pem")], check=True, capture_output=True)
        text += (tmp_path / "a.pem").read_text()
    now = datetime.now(UTC)
    assert [round((end - now) / timedelta(days=1)) for end in certificates.expiry_times(text)] == [10, 20000]
    with pytest.raises(ValueError):
        certificates.expiry_times("-----BEGIN CERTIFICATE-----\nMAMCAQE=\n-----END CERTIFICATE-----")


def test_a_member_whose_trials_have_not_ended_is_asked_again(prod: FakeCluster) -> None:
    status, body = prod.agent("b").answers["GET", "/patroni"]
    failure = {"trial": "database", "target": "shop", "message": "FATAL: no such locale"}
    own = ({"failed_trials": [], "trials_under_way": True, "trials_left": left} for left in range(250, 0, -50))
    prod.agent("b").answers["GET", "/patroni"] = lambda _: (
        status,
        {**body, "pgctl": next(own, {"failed_trials": [failure]})},
    )
    assert found(prod)["database b"]["cause"] == "FATAL: no such locale"
