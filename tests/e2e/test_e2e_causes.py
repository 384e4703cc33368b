"""`status` quotes what real servers say, finds what a promotion would need, and prints commands that cure it."""

import json
import re
import shlex
import signal
from contextlib import closing
from pathlib import Path

import psycopg2
import pytest
import urllib3
import yaml

from tests import process
from tests.e2e import editing

pytestmark = [pytest.mark.e2e, pytest.mark.store("sqlite")]


def findings(cluster):
    verdict = json.loads(cluster.pgctl("status", "-f", "json").stdout)
    return [finding for finding in verdict["findings"] if finding["impact"] != "advice"]


def await_finding(cluster, check, cause=""):
    """Waits until that is the only finding, and returns it."""
    last = []

    def is_reported():
        last[:] = findings(cluster)
        return [finding["check"] for finding in last] == [check] and re.search(cause, last[0]["cause"]) is not None

    try:
        cluster.wait(f"only {check} is reported", is_reported)
    except AssertionError as error:
        error.add_note(f"the findings: {last}")
        raise
    return last[0]


def await_healthy(cluster):
    cluster.wait("status is healthy", lambda: not findings(cluster))


def run_advice(cluster, command, *more):
    done = cluster.pgctl(*shlex.split(command)[1:], *more)
    assert done.returncode == 0, done.stderr


def data_dir(cluster, name):
    return Path(cluster.plan.data_dir(cluster.plan.node(name)))


def end_streaming(cluster):
    cluster.query(cluster.leader(), "SELECT pg_terminate_backend(pid) FROM pg_stat_replication")


def test_an_expired_password_is_found_before_a_switchover_and_quoted_once_it_strikes(build):
    cluster = build(nodes=2).start()
    leader = cluster.leader()
    cluster.query(leader, "ALTER ROLE replicator VALID UNTIL 'yesterday'")
    cluster.wait_replayed(leader)
    refused = cluster.pgctl("switchover", "--force")
    assert refused.returncode == 1 and "password authentication failed" in " ".join(refused.stderr.split())
    cure = await_finding(cluster, "replication-login")["remedy"]

    end_streaming(cluster)
    quote = r"does not stream\n  since \S+ UTC, \d+ times: FATAL: could not connect to .* password authentication failed"
    cluster.wait("the receiver is quoted", lambda: re.search(quote, cluster.pgctl("status").stdout) is not None)
    assert "reinit" not in cluster.pgctl("doctor").stdout

    run_advice(cluster, cure)
    await_healthy(cluster)


@pytest.mark.slow
def test_the_api_refuses_a_switchover_by_new_trials_too(build):
    cluster = build(nodes=2).start()
    leader, (standby,) = cluster.leader(), cluster.replicas()
    cluster.query(leader, "ALTER ROLE replicator NOREPLICATION")
    cluster.wait_replayed(leader)
    url = f"http://127.0.0.1:{cluster.plan.node(leader).rest_port}/switchover"
    account = yaml.safe_load(Path(cluster.plan.ctl_file).read_text())["ctl"]["authentication"]
    login = urllib3.make_headers(basic_auth=f"{account['username']}:{account['password']}")
    answer = urllib3.request("POST", url, json={"leader": leader, "candidate": standby}, headers=login, timeout=60)
    assert (answer.status, cluster.leader()) == (412, leader)
    run_advice(cluster, await_finding(cluster, "replication-login")["remedy"])
    await_healthy(cluster)


LOGS = {
    "collector": {"logging_collector": "on", "log_line_prefix": "%t [%p]: user=%u "},
    "csvlog": {"logging_collector": "on", "log_destination": "csvlog"},
    "jsonlog": {"logging_collector": "on", "log_destination": "jsonlog"},
    "syslog": {"log_destination": "syslog"},
    "german": {"lc_messages": "de_DE.UTF-8"},
    "german-csvlog": {"lc_messages": "de_DE.UTF-8", "logging_collector": "on", "log_destination": "csvlog"},
}


@pytest.mark.slow
@pytest.mark.pg(">= 15")
@pytest.mark.parametrize("log", LOGS)
def test_receiver_and_archiver_are_quoted_from_any_log_and_no_client_is(build, log):
    parameters = {**LOGS[log], "archive_mode": "on", "archive_command": "true", "log_statement": "all"}
    cluster = build(nodes=2, settings={"postgresql": {"parameters": parameters}}).start()
    leader, (standby,) = cluster.leader(), cluster.replicas()
    cluster.query(leader, "ALTER SYSTEM SET archive_command = 'TOKEN=s3cr3t cp %p /nowhere/%f'")
    cluster.query(leader, "SELECT pg_reload_conf()")
    cluster.query(leader, "ALTER ROLE replicator NOLOGIN")
    cluster.query(leader, "SELECT pg_switch_wal()")
    end_streaming(cluster)
    causes = {}

    def both_are_quoted():
        with pytest.raises(psycopg2.Error):
            cluster.query(standby, "SELECT 's3cr3t of the primary WAL'::int")
        causes.update({finding["check"]: finding["cause"] for finding in findings(cluster)})
        return "/nowhere/" in causes.get("archive", "") and "times: FATAL" in causes.get("standby", "")

    cluster.wait("both are quoted", both_are_quoted)
    assert ("konnte nicht mit dem" if "german" in log else "could not connect to the primary") in causes["standby"]
    assert not any("s3cr3t" in json.dumps(cluster.api_document(name, "/patroni?detail=true")) for name in cluster.names)


@pytest.mark.slow
def test_a_change_by_hand_is_kept_by_the_printed_command(build):
    lines = ["local all all trust", "host all,replication all 127.0.0.1/32 scram-sha-256"]
    cluster = build(nodes=2, settings={"postgresql": {"pg_hba": lines}})
    for name in cluster.names:  # the lines of a member's own file would replace the cluster's
        editing.edit(cluster.plan, name, lambda document: document["postgresql"].pop("pg_hba"))
    cluster.start()
    leader, (standby,) = cluster.leader(), cluster.replicas()
    for file, line, kept in (
        ("pg_hba.conf", 'host "my app" app 192.0.2.0/24 scram-sha-256', "my app"),
        ("postgresql.conf", "work_mem = '9MB'  # more", "9MB"),
    ):
        with (data_dir(cluster, leader) / file).open("a") as edited:
            edited.write(f"# a remark\n{line}\n")
        finding = await_finding(cluster, "hand-edit")
        assert file in finding["problem"] and line.split()[0] in finding["evidence"]
        run_advice(cluster, finding["remedy"].split("`")[1], "--force")
        await_healthy(cluster)
        cluster.wait("all have it", lambda file=file, kept=kept: kept in (data_dir(cluster, standby) / file).read_text())

    with (data_dir(cluster, leader) / "pg_hba.conf").open("a") as edited:
        edited.write("host all all 192.0.2.0/24 ldap ldapbindpasswd=s3cr3t\n")
    finding = await_finding(cluster, "hand-edit")
    assert "s3cr3t" not in json.dumps(finding)
    run_advice(cluster, finding["remedy"].split("`")[-2], "--force")
    await_healthy(cluster)


@pytest.mark.slow
def test_a_damaged_page_is_reported_with_its_sound_copy_until_it_is_gone(build):
    cluster = build(nodes=2).start()
    leader, (standby,) = cluster.leader(), cluster.replicas()
    cluster.query(leader, "CREATE TABLE t WITH (autovacuum_enabled = off) AS SELECT generate_series(1, 5000)")
    ((path,),) = cluster.query(leader, "CHECKPOINT; SELECT pg_relation_filepath('t')")
    cluster.wait_replayed(leader)
    cluster.query(standby, "CHECKPOINT")
    with (data_dir(cluster, leader) / path).open("r+b") as file:
        file.seek(3 * 8192 + 4000)
        file.write(b"\xde\xad" * 256)
    assert cluster.pgctl("restart", cluster.plan.scope, leader, "--force").returncode == 0
    with pytest.raises(psycopg2.Error, match="invalid page"):
        cluster.query(leader, "SELECT count(*) FROM t")
    expected = f"pages of {leader} fail their checksum, and {standby} has a sound copy"
    cluster.wait("the copy is named", lambda: [finding["problem"] for finding in findings(cluster)] == [expected])
    cluster.query(leader, "DROP TABLE t")
    await_healthy(cluster)


@pytest.mark.slow
def test_what_is_missing_or_in_the_way_is_reported_until_it_is_fixed(build):
    cluster = build(nodes=2, settings={"postgresql": {"parameters": {"max_replication_slots": 4}}}).start()
    leader = cluster.leader()

    cluster.query(leader, "CREATE EXTENSION pg_buffercache")
    await_healthy(cluster)
    cluster.query(leader, "UPDATE pg_proc SET probin = '$libdir/gone' WHERE proname = 'pg_buffercache_pages'")
    assert '"$libdir/gone" is missing' in await_finding(cluster, "library")["problem"]
    cluster.query(leader, "DROP EXTENSION pg_buffercache")

    cluster.query(leader, "CREATE DATABASE shop")
    cluster.query(leader, "UPDATE pg_database SET datcollate = 'xx_XX.UTF-8' WHERE datname = 'shop'")
    await_finding(cluster, "database", "xx_XX")
    cluster.query(leader, "DROP DATABASE shop")

    backup = data_dir(cluster, leader) / "postgresql.conf.bak"
    backup.touch(mode=0)
    assert str(backup) in await_finding(cluster, "data-file")["problem"]
    backup.unlink()

    with closing(cluster.connect(leader)) as session:
        session.cursor().execute(
            "SELECT pg_create_physical_replication_slot('s' || n, false, true) FROM generate_series(1, 3) n"
        )
        assert "4 of its 4 max_replication_slots" in await_finding(cluster, "limit")["problem"]
    await_healthy(cluster)


@pytest.mark.slow
def test_a_server_that_keeps_crashing_is_reported_without_the_statement(build):
    cluster = build(nodes=2).start()
    leader = cluster.leader()
    cluster.wait("the log is followed", lambda: "failed_trials" in cluster.api_document(leader, "/patroni")["pgctl"])
    for _ in range(3):
        with closing(cluster.connect(leader)) as session:
            session.cursor().execute("SELECT 's3cr3t'")
            backend = process.identify(session.get_backend_pid())
            bystander = cluster.connect(leader)
            other = process.identify(bystander.get_backend_pid())
            process.send(backend, signal.SIGKILL)
            process.wait([other], cluster.clock, cluster.clock.now() + 60)
            bystander.close()
        cluster.wait("it has recovered", lambda: cluster.writable(leader))
    assert "s3cr3t" not in json.dumps(await_finding(cluster, "crash", r"3 times: LOG: .* terminated by signal 9"))
    cluster.wait("the history quotes it", lambda: "by signal 9" in cluster.pgctl("history", "--events").stdout)
    assert "s3cr3t" not in cluster.pgctl("history", "--events").stdout
