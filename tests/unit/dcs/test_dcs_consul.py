"""Consul in words: the section as configured, operations, refusals and what they mean."""

import json
import subprocess
import sys
from contextlib import closing
from types import SimpleNamespace

import pytest

from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.dcs.client_errors import RequestOutcome
from pgctl.dcs.consul import messages
from pgctl.dcs.consul import options as consul_options
from pgctl.dcs.consul import service as consul_service
from pgctl.dcs.consul.messages import TtlBounds
from pgctl.dcs.consul.store import ConsulStore
from pgctl.model.members.member import Member, MemberName
from pgctl.primitives.errors import ConfigError
from pgctl.primitives.net import Http, Response
from pgctl.primitives.units import Instant, Seconds
from tests.unit.dcs.manual_clock import ManualClock


@pytest.mark.parametrize(
    ("options", "url"),
    [
        ({}, "http://127.0.0.1:8500"),
        ({"host": "a"}, "http://a:8500"),
        ({"host": "a:1"}, "http://a:1"),
        ({"host": "a", "port": 2, "scheme": "https"}, "https://a:2"),
        ({"host": "[::1]:5"}, "http://[::1]:5"),
        ({"host": "a:1", "port": "2"}, "http://a:2"),
        ({"port": 2}, "http://127.0.0.1:2"),
        ({"host": "https://a", "scheme": "http"}, "https://a:8500"),
        ({"url": "a:1"}, "http://a:1"),
        ({"url": "https://a:1/", "host": "b", "port": 2, "scheme": "http"}, "https://a:1"),
        ({"url": "http://a", "port": 2}, "http://a:8500"),
    ],
)
def test_the_agent_as_configured(options: dict[str, object], url: str) -> None:
    assert consul_options.read_options(options).url == url


@pytest.mark.parametrize(
    "options", [{"host": "a:x"}, {"url": "http://:5"}, {"scheme": "ftp"}, {"consistency": "lazy"}, {"port": "x"}]
)
def test_wrong_options_are_the_operators_to_fix(options: dict[str, object]) -> None:
    with pytest.raises(ConfigError):
        consul_options.read_options(options)


def test_tls_token_and_checks_are_kept_and_the_token_is_not_shown() -> None:
    found = consul_options.read_options(
        {"url": "https://a", "token": "hush", "verify": "off", "cacert": "/ca", "checks": "a, b"}
    )
    assert found.tls is not None and found.tls.verify and found.tls.cacert == "/ca"
    unverified = consul_options.read_options({"url": "https://a", "verify": "off"}).tls
    assert unverified is not None and not unverified.verify
    assert (found.token, found.checks) == ("hush", ("a", "b")) and "hush" not in repr(found)
    assert consul_options.read_options({"host": "a", "cacert": "/ca"}).tls is None


@pytest.mark.parametrize(
    ("status", "text", "outcome"),
    [
        (500, "Invalid Session TTL '3000000000', must be between [10s=24h0m0s]", RequestOutcome.TTL_REFUSED),
        (500, 'invalid session "x"', RequestOutcome.LEASE_GONE),
        (404, "Session id 'x' not found", RequestOutcome.LEASE_GONE),
        (404, "404 page not found", RequestOutcome.REFUSED),
        (500, "No cluster leader", RequestOutcome.NOT_DONE),
        (
            500,
            "rpc error making call: rpc error getting client: failed to get conn: dial tcp: refused",
            RequestOutcome.NOT_DONE,
        ),
        (500, "rpc error making call: leadership lost while committing log", RequestOutcome.UNKNOWN),
        (500, "rpc error making call: Permission denied", RequestOutcome.REFUSED),
        (403, "ACL not found", RequestOutcome.REFUSED),
        (413, "Request body(800048 bytes) too large", RequestOutcome.REFUSED),
        (429, "Your IP is issuing too many concurrent connections", RequestOutcome.NOT_DONE),
        (502, "<html>Bad Gateway", RequestOutcome.UNKNOWN),
        (500, "", RequestOutcome.UNKNOWN),
    ],
)
@pytest.mark.parametrize("hops", [0, 1, 2], ids=["from the leader", "from a client agent", "and through a follower"])
def test_what_a_refusal_means(status, text, outcome, hops) -> None:
    """What is not known is never taken for the loss of a session, nor for certain."""
    assert messages.classify_error(status, "rpc error making call: " * hops + text) is outcome


@pytest.mark.parametrize(
    ("text", "bounds"),
    [
        ("Invalid Session TTL '3000000000', must be between [10s=24h0m0s]", TtlBounds(10, 86400)),
        ("Invalid Session TTL '1', must be between [1m30s=1h]", TtlBounds(90, 3600)),
        ("Invalid Session TTL '1', must be between [500ms=1h0m0.5s]", TtlBounds(0.5, 3600.5)),
        ("Invalid Session TTL 'abc'", None),
        ("must be between [soon=late]", None),
    ],
)
def test_the_bounds_of_a_session_are_read_from_the_refusal(text: str, bounds: TtlBounds | None) -> None:
    assert messages.read_ttl_bounds(text) == bounds


def test_why_a_transaction_was_rolled_back() -> None:
    body = json.dumps({"Results": None, "Errors": [{"OpIndex": 0, "What": 'failed to lock key "a" due to lock delay'}]})
    assert messages.lock_failed(messages.failure_reasons(body)) and messages.failure_reasons(body)[0].endswith("lock delay")
    for text in ('{"Errors": null}', "[]", "<html>"):
        with pytest.raises(ValueError):
            messages.failure_reasons(text)


@pytest.mark.parametrize(
    ("member", "written", "done"),
    [
        ("a", "on", ["register", "deregister"]),
        ("a", "off", ["deregister"]),
        ("a", None, []),
        ("", "on", []),
    ],
)
def test_a_service_is_registered_only_for_a_member_that_runs(member: str, written: str | None, done: list[str]) -> None:
    asked: list[str] = []
    client = SimpleNamespace(
        register=lambda service, end: asked.append("register"), deregister=lambda service, end: asked.append("deregister")
    )
    section = StoreSection("consul", {"register_service": written}, scope="prod", member=member)
    service = consul_service.ConsulService(client, section, ManualClock())
    for state in ("running", "stopped"):
        document = {
            "state": state,
            "role": "replica",
            "conn_url": "postgres://h:5432/postgres",
            "api_url": "http://h:8008/x",
        }
        service.member_written("a", json.dumps(document), Seconds(30), end=Instant(200))
    assert asked == done


def test_what_a_member_is_registered_as() -> None:
    options = {"register_service": True, "service_tags": "blue", "service_check_tls_server_name": "db"}
    service = StoreSection("consul", options, scope="My_Prod.1", member="a")
    member = Member(
        MemberName("a"), "postgres://[::1]:5433/postgres", "https://10.0.0.1:8008/patroni", "running", "standby_leader"
    )
    assert consul_service.registration(service, member, Seconds(30)) == {
        "service_id": "My_Prod.1/a",
        "name": "my-prod-1",
        "address": "::1",
        "port": 5433,
        "tags": ["blue", "standby-leader"],
        "enable_tag_override": False,
        "check": {
            "HTTP": "https://10.0.0.1:8008/standby-leader",
            "Interval": "5s",
            "DeregisterCriticalServiceAfter": "150s",
            "TLSServerName": "db",
        },
    }
    for odd in (member._replace(role="demoted"), member._replace(conn_url=None), member._replace(api_url=None)):
        assert consul_service.registration(service, odd, Seconds(30)) is None
    assert consul_service.service_name("Zo\u00eb 1" + "x" * 300).startswith("zou0235-1x")
    assert len(consul_service.service_name("x" * 300)) == 230


def test_the_library_is_not_imported_before_the_dcs_is_asked_for() -> None:
    code = (
        "import sys; from pgctl.dcs import factory; from pgctl.dcs.consul import options, messages;"
        "from pgctl.cli import main;"
        "print([name for name in ('consul', 'etcd', 'kazoo', 'requests') if name in sys.modules])"
    )
    assert subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout == "[]\n"


@pytest.mark.parametrize("is_filtered", [True, False])
def test_a_snapshot_says_whether_consul_has_filtered_it(monkeypatch, is_filtered):
    """Source: developer.hashicorp.com/consul/api-docs/api-structure, "Results Filtered by ACLs"."""
    headers = {"x-consul-index": "7"} | ({"x-consul-results-filtered-by-acls": "true"} if is_filtered else {})
    body = json.dumps([{"Key": "service/shop/leader", "Value": "YQ==", "ModifyIndex": 7}]).encode()
    monkeypatch.setattr(Http, "request", lambda *_, **__: Response(200, headers, body))
    with closing(factory.open_store(StoreSection("consul", {}), ManualClock())) as store:
        snapshot = store.snapshot(budget=Seconds(1))
    assert (snapshot.items["shop/leader"].value, snapshot.is_filtered) == ("a", is_filtered)


def test_the_largest_value_fits_into_a_transaction():
    key = "n" * 1000 + "/config"
    operations = [messages.revision_check(key, 2**62), messages.put(key, "x" * ConsulStore.largest_value, 2**62)]
    assert len(json.dumps(operations)) <= 512 * 1024
