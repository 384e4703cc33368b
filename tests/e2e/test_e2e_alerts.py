"""Alerts of real agents reach a webhook or a program: once for the cluster, also without a leader and without the DCS."""

import re
import shutil
import signal
from pathlib import Path

import pytest
import urllib3

from tests.e2e.webhook import BEAT, SECRET, Webhook
from tests.signals import send

pytestmark = pytest.mark.e2e


@pytest.fixture
def webhook():
    made = Webhook()
    made.answers["POST", SECRET] = (200, "ok")
    made.answers["GET", BEAT] = (200, "OK")
    yield made
    made.close()


def get(cluster, name, path):
    with urllib3.PoolManager() as pool:
        return pool.request("GET", f"http://127.0.0.1:{cluster.plan.node(name).rest_port}{path}", timeout=60).data.decode()


def all_poll(cluster):
    return all(cluster.api_document(name, "/patroni?detail=true")["pgctl"].get("alerts") for name in cluster.names)


def test_a_failover_is_reported_and_the_url_stays_secret(build, webhook):
    cluster = build(settings=webhook.setting).start()
    leader = cluster.wait_leader()
    cluster.wait("a heartbeat arrives", lambda: ("GET", BEAT, {}) in webhook.asked)
    assert cluster.pgctl("notify", "--test").returncode == 0 and len(webhook.received("test")) == 1
    assert "s3cr3t" not in get(cluster, leader, "/config")
    cluster.wait("all members watch the cluster", lambda: all_poll(cluster))
    cluster.lose_host(leader)
    cluster.end_lease(leader)
    cluster.wait("the alert arrives", lambda: bool(webhook.received("failover")))
    assert f"failover from {leader} to {cluster.leader()}" in webhook.received("failover")[0]["text"]
    webhook.answers["POST", SECRET] = (404, "no such hook")
    refused = cluster.pgctl("notify", "--test")
    assert refused.returncode == 1 and "the webhook answered 404 no such hook" in refused.stderr
    webhook.answers["POST", SECRET] = (200, "ok")
    webhook.answers["GET", BEAT] = (200, "OK (not found)")
    unknown = cluster.pgctl("notify", "--test")
    assert unknown.returncode == 1 and "the heartbeat URL answered 200 OK (not found)" in unknown.stderr
    assert not any("s3cr3t" in cluster.log(name) for name in cluster.names)


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.expiry
@pytest.mark.store("etcd3")
def test_each_change_of_the_verdict_is_reported_once(build, webhook):
    cluster = build(settings={**webhook.setting, "ttl": 10}).start()
    cluster.wait("all members watch the cluster", lambda: all_poll(cluster))
    lost = cluster.replicas()[0]
    cluster.lose_host(lost)
    cluster.wait("degraded is reported", lambda: bool(webhook.received("degraded")), 120)
    send(cluster.store, signal.SIGSTOP)
    try:
        cluster.wait("down is reported", lambda: bool(webhook.received("down")), 120)
    finally:
        cluster.store.send_signal(signal.SIGCONT)
    cluster.start_agent(lost)
    cluster.wait("the recovery is reported", lambda: bool(webhook.received("healthy")), 240)
    assert [len(webhook.received(event)) for event in ("down", "healthy")] == [1, 1]
    assert lost in webhook.received("degraded")[0]["text"] and "cannot read the DCS" in webhook.received("down")[0]["text"]


@pytest.mark.slow
def test_a_program_gets_the_message_as_one_argument(build, tmp_path):
    program, got = tmp_path / "page us", tmp_path / "got"
    program.write_text(f'#!/bin/sh\nprintf "%s|" "$#" "$@" > "{got}"\n')
    program.chmod(0o755)
    cluster = build(nodes=1, settings={"notify": {"command": f"'{program}' --loud"}}).start()
    assert cluster.pgctl("notify", "--test").returncode == 0
    assert got.read_text().startswith("4|--loud|test|") and "there is no standby" in got.read_text()


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("apprise"), reason="needs Apprise: make services")
def test_the_manuals_command_for_apprise_delivers_an_alert(build, webhook, tmp_path):
    manual = (Path(__file__).parents[2] / "docs/reference/monitoring.md").read_text()
    script = re.search(r"```sh\n(#!/bin/sh\n.*?apprise.*?)```", manual, re.DOTALL)[1]
    program, receivers = tmp_path / "page-us", tmp_path / "apprise.conf"
    program.write_text(script.replace("/etc/apprise.conf", str(receivers)))
    program.chmod(0o755)
    receivers.write_text(webhook.setting["notify"]["url"].replace("http://", "json://"))
    cluster = build(nodes=1, settings={"notify": {"command": str(program)}}).start()
    assert cluster.pgctl("notify", "--test").returncode == 0
    ((_, _, body),) = webhook.changes()
    assert body["title"] == f"{cluster.plan.scope}: test" and "there is no standby" in body["message"]
    webhook.answers["POST", SECRET] = (500, "out of order")
    assert "page-us exited with status 1" in cluster.pgctl("notify", "--test").stderr
