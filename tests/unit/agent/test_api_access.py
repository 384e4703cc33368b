"""Access checks in their order."""

import base64
import logging
import socket
from dataclasses import replace

import pytest

from pgctl.agent.api import access
from pgctl.agent.api.access import Access, Requester
from pgctl.config.sections import Credentials, RestSection
from pgctl.rest.operation import Level
from tests.unit.agent.snapshots import cluster

NOBODY: frozenset[str] = frozenset()
SECRET = RestSection(administrator=Credentials("admin", "p:ä"))
GOOD = "Basic " + base64.b64encode("admin:p:ä".encode()).decode()


def answer_to(
    section: RestSection, requester: Requester, members: frozenset[str] = NOBODY, *, failsafe: bool = False
) -> int:
    refusal = Access(section).refusal(requester, lambda: members, failsafe=failsafe)
    return refusal.status if refusal else 200


def test_without_any_rule_everybody_may() -> None:
    assert answer_to(RestSection(), Requester("203.0.113.5")) == 200


@pytest.mark.parametrize(
    ("address", "status"),
    [
        ("10.1.2.3", 200),
        ("::ffff:10.1.2.3", 200),
        ("10.2.0.1", 403),
        ("192.0.2.7", 200),
        ("192.0.2.8", 403),
        ("2001:db8::1", 200),
        ("fe80::1%eth0", 200),
        ("2001:db9::1", 403),
        ("", 403),
        ("nonsense", 403),
    ],
)
def test_allowlist_of_addresses_and_networks(address: str, status: int) -> None:
    section = RestSection(allowlist=("10.1.0.0/16", "192.0.2.7", "2001:db8::/32", "fe80::1"))
    assert answer_to(section, Requester(address)) == status


ACCOUNTS = RestSection(administrator=Credentials("a", "a"), operator=Credentials("o", "o"), reader=Credentials("r", "r"))


@pytest.mark.parametrize(
    ("who", "may"),
    [
        ("a:a", (None, None, None)),
        ("o:o", (None, None, 403)),
        ("r:r", (None, 403, 403)),
        ("r:o", (401, 401, 401)),
        ("", (401, 401, 401)),
    ],
)
def test_an_account_may_what_its_level_says(who: str, may: tuple[int | None, ...]) -> None:
    requester = Requester("10.0.0.1", f"Basic {base64.b64encode(who.encode()).decode()}" if who else "")
    checks = Access(ACCOUNTS)
    found = (
        checks.refusal_to_read(requester),
        checks.refusal(requester, frozenset, level=Level.OPERATE),
        checks.refusal(requester, frozenset),
    )
    assert tuple(each and each.status for each in found) == may


@pytest.mark.parametrize(
    ("section", "who", "is_local", "may"),
    [
        *((ACCOUNTS, who, True, who == "a") for who in ("a", "o", "r", "")),
        (SECRET, "", True, False),
        (RestSection(), "", True, True),
        (RestSection(), "", False, False),
    ],
)
def test_only_an_administrator_sees_the_secrets_in_the_settings(section, who, is_local, may) -> None:
    authorization = "Basic " + base64.b64encode(f"{who}:{who}".encode()).decode() if who else ""
    assert Access(section).may_see_secrets(Requester("192.0.2.1", authorization, is_local=is_local)) is may


def test_the_previous_password_counts_while_it_is_configured() -> None:
    changed = Credentials("o", "new", previous_password="old")
    for password, level in (("new", Level.OPERATE), ("old", Level.OPERATE), ("", Level.NOTHING)):
        requester = Requester("10.0.0.1", f"Basic {base64.b64encode(f'o:{password}'.encode()).decode()}")
        refusal = Access(replace(ACCOUNTS, operator=changed)).refusal(requester, frozenset, level=Level.OPERATE)
        assert (refusal is None) is (level is Level.OPERATE)


def test_reading_is_open_until_a_reader_is_named() -> None:
    assert Access(replace(ACCOUNTS, reader=Credentials())).refusal_to_read(Requester("10.0.0.1")) is None


@pytest.mark.parametrize(
    ("peer", "own", "local"),
    [
        ("127.0.0.1", "127.0.0.1", True),
        ("::ffff:10.0.0.1", "10.0.0.1", True),
        ("10.0.0.2", "10.0.0.1", False),
        ("", "", False),
    ],
)
def test_who_is_on_this_host(peer: str, own: str, local: bool) -> None:
    assert access.on_one_host(peer, own) is local


def test_a_host_name_is_resolved_when_the_settings_are_loaded() -> None:
    assert answer_to(RestSection(allowlist=("localhost",)), Requester("127.0.0.1")) == 200


def test_a_list_of_unusable_entries_allows_nobody(caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.WARNING):
        assert answer_to(RestSection(allowlist=("no such host.invalid",)), Requester("127.0.0.1")) == 403
    assert "no such host.invalid" in caplog.text


def test_members_are_allowed_where_that_is_configured() -> None:
    section, member = RestSection(allowlist_include_members=True), Requester("10.0.0.2")
    assert answer_to(section, member) == 403, "without a reading of the store nobody is a member"
    assert answer_to(section, member, frozenset({"10.0.0.2"})) == 200
    assert answer_to(RestSection(allowlist=("192.0.2.1",)), member, frozenset({"10.0.0.2"})) == 403


def test_failsafe_pings_do_not_need_to_be_members_but_obey_the_list() -> None:
    assert answer_to(RestSection(allowlist_include_members=True), Requester("10.0.0.9"), failsafe=True) == 200
    assert answer_to(RestSection(allowlist=("192.0.2.1",)), Requester("10.0.0.9"), failsafe=True) == 403


@pytest.mark.parametrize(
    ("authorization", "status", "text"),
    [
        ("", 401, "no auth header received"),
        ("Basic", 401, "not authenticated"),
        ("basic " + GOOD[6:], 401, "not authenticated"),
        ("Basic ÿþ", 401, "not authenticated"),
        ("Basic " + base64.b64encode(b"admin:wrong").decode(), 401, "not authenticated"),
        ("Bearer " + GOOD[6:], 401, "not authenticated"),
    ],
)
def test_wrong_credentials(authorization: str, status: int, text: str) -> None:
    refusal = Access(SECRET).refusal(Requester("10.0.0.9", authorization), frozenset)
    assert refusal is not None
    assert (refusal.status, refusal.body) == (status, text)
    assert refusal.headers["WWW-Authenticate"].startswith("Basic realm=")


def test_right_credentials() -> None:
    assert answer_to(SECRET, Requester("10.0.0.9", GOOD)) == 200


@pytest.mark.parametrize(("verify", "status"), [("none", 200), ("optional", 403), ("REQUIRED", 403), ("typo", 200)])
def test_a_client_certificate_is_wanted_where_they_are_verified(verify: str, status: int) -> None:
    section = RestSection(certfile="server.pem", verify_client=verify)
    assert answer_to(section, Requester("10.0.0.9")) == status
    assert answer_to(section, Requester("10.0.0.9", has_certificate=True)) == 200


def test_checks_come_in_order_address_certificate_password() -> None:
    section = replace(SECRET, allowlist=("192.0.2.1",), certfile="server.pem", verify_client="optional")
    assert Access(section).refusal(Requester("10.0.0.9"), frozenset) == access.DENIED
    assert Access(section).refusal(Requester("192.0.2.1"), frozenset) == access.NO_CERTIFICATE
    last = Access(section).refusal(Requester("192.0.2.1", has_certificate=True), frozenset)
    assert last is not None and last.status == 401


def test_addresses_of_members() -> None:
    odd = cluster().members[0]._replace(api_url="http://[::1")
    names = cluster().members[1]._replace(api_url="https://db-b.example:8008/patroni")
    found = cluster()._replace(members=(odd, names, cluster().members[2]._replace(api_url=None), cluster().members[0]))
    assert access.member_addresses(found) == {"10.0.0.1"}, "an unknown name has no address"
    assert access.member_addresses(None) == frozenset()


@pytest.mark.parametrize(
    ("origin", "host", "site", "foreign"),
    [
        ("", "10.0.0.1:8008", "", ""),  # a program
        ("http://10.0.0.1:8008", "10.0.0.1:8008", "", ""),
        ("http://evil.example", "10.0.0.1:8008", "", "http://evil.example"),
        ("null", "10.0.0.1:8008", "", "null"),
        ("https://console.example", "pg1:8008", "same-origin", ""),  # by way of a proxy
        ("https://evil.example", "pg1:8008", "cross-site", "https://evil.example"),
        ("https://other.example", "pg1:8008", "same-site", "https://other.example"),
        ("", "pg1:8008", "cross-site", "null"),
    ],
)
def test_a_page_of_another_site_is_known_by_what_browsers_say(origin: str, host: str, site: str, foreign: str) -> None:
    assert access.foreign_page(origin, host, site) == foreign


@pytest.mark.parametrize(("allowed", "status"), [("", 403), ("*", 200), ("http://b", 200), ("http://c", 403)])
def test_a_page_of_another_site_gives_no_orders_by_its_readers_password(allowed: str, status: int) -> None:
    section = replace(SECRET, http_extra_headers={"access-control-allow-origin": allowed})
    assert answer_to(section, Requester("10.0.0.1", GOOD, foreign_page="http://b")) == status


@pytest.mark.parametrize(
    ("host", "allowed", "status"),
    [
        ("10.0.0.1:8008", "", 200),
        ("[::1]:8008", "", 200),
        ("LOCALHOST:8008", "", 200),
        ("db-a.example:8008", "", 200),
        ("balancer.example", "", 200),
        (f"{socket.gethostname()}:8008", "", 200),
        ("evil.example:8008", "", 403),
        ("10.0.0.1.evil.example", "", 403),
        ("console.example:8008", "http://console.example:8008", 200),
        ("evil.example:8008", "http://console.example:8008", 403),
        ("", "", 200),
    ],
)
def test_a_web_page_has_to_call_this_member_by_a_name_of_its_own(host: str, allowed: str, status: int) -> None:
    headers = {"Access-Control-Allow-Origin": allowed} if allowed else {}
    section = RestSection(connect_address="db-a.example:8008", http_extra_headers=headers)
    found = Access(replace(section, allowlist=("balancer.example", "10.0.0.0/8")))
    refusal = found.refusal(Requester("10.0.0.1", host_asked_by_page=host), frozenset)
    assert (refusal.status if refusal else 200) == status


def test_the_history_names_an_ipv4_client_of_a_dual_stack_listener_by_its_own_address() -> None:
    assert Requester("::ffff:192.0.2.1", claimed_name="root@db1").description == "root@db1 (from 192.0.2.1)"
    assert Requester("2001:db8::1").description == "2001:db8::1"
