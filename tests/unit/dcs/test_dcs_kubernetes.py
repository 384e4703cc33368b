"""What Kubernetes holds for each key, what pods are labelled, whom a kubeconfig leads to, and when a lease is over."""

import base64
import json
import threading
from dataclasses import replace
from pathlib import Path

import pytest

from pgctl.config.sections import StoreSection
from pgctl.dcs.kubernetes import client as kubernetes_client
from pgctl.dcs.kubernetes import credentials
from pgctl.dcs.kubernetes import layout as layouts
from pgctl.dcs.kubernetes import options as kubernetes_options
from pgctl.dcs.kubernetes.layout import Layout, ObjectMetadata, ObjectRef
from pgctl.dcs.kubernetes.objects import WriteStamps
from pgctl.dcs.kubernetes.observed import ObservedCluster
from pgctl.dcs.kubernetes.options import LabelNames
from pgctl.model.documents import cluster_documents
from pgctl.model.documents.member_document import write_member
from pgctl.model.members.member import Member
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.model.stored.sync import SyncState
from pgctl.primitives.errors import ConfigError, StoreUnreachable
from pgctl.primitives.net import Http, Response
from pgctl.primitives.units import Instant, Seconds, Wall
from tests.unit.dcs.manual_clock import ManualClock

MAPS = Layout("prod", False, {"application": "pg"}, "cluster-name")
ENDPOINTS = Layout("prod", True, {"application": "pg"}, "cluster-name")


def thing(name: str, version: int, notes: dict[str, str], labels: dict[str, str] | None = None) -> ObjectMetadata:
    return ObjectMetadata(ObjectRef("configmaps", name), version, notes, labels or {})


def values(layout: Layout, *things: ObjectMetadata) -> dict[str, str]:
    return {key: part.value for one in things for key, part in layout.stored_keys(one).items()}


# --- layout ---


@pytest.mark.parametrize(
    ("key", "maps", "endpoints"),
    [
        ("leader", "prod-leader", "prod"),
        ("status", "prod-leader", "prod"),
        ("failsafe", "prod-leader", "prod"),
        ("config", "prod-config", "prod-config"),
        ("initialize", "prod-config", "prod-config"),
        ("history", "prod-config", "prod-config"),
        ("sync", "prod-sync", "prod-sync"),
        ("failover", "prod-failover", "prod-failover"),
        ("events", "prod-events", "prod-events"),
    ],
)
def test_each_key_has_its_object(key: str, maps: str, endpoints: str) -> None:
    assert MAPS.object_of(key) == ObjectRef("configmaps", maps)
    assert ENDPOINTS.object_of(key) == ObjectRef("endpoints", endpoints)


def test_with_a_lease_only_the_leader_lock_is_elsewhere() -> None:
    leases = Layout("prod", False, {"application": "pg"}, "cluster-name", leases=True)
    assert leases.object_of("leader") == ObjectRef("leases", "prod")
    assert {key: leases.object_of(key) for key in ("status", "sync")} == {
        key: MAPS.object_of(key) for key in ("status", "sync")
    }
    lead = {"leader": "a", "ttl": "30", "acquireTime": "t", "renewTime": "t", "transitions": "2"}
    rest, fields = layouts.lease_parts({**lead, "pgctl/leader": "S"})
    assert rest == {"pgctl/leader": "S"} and fields["leaseTransitions"] == 2 and fields["holderIdentity"] == "a"
    assert layouts.lease_annotations(fields) == lead
    assert values(leases, thing("prod-leader", 1, {**lead, "optime": "5"})) == {
        layouts.LEADER_ON_CONFIGMAP: "a",
        "status": '{"optime":5}',
    }
    assert values(leases, thing("prod-leader", 1, {**lead, "ttl": str(layouts.ENDLESS)})) == {}


def test_members_are_pods() -> None:
    assert MAPS.object_of("members/prod-0") == ObjectRef("pods", "prod-0")
    pod = ObjectMetadata(ObjectRef("pods", "prod-0"), 1, {"status": "{}"}, {})
    assert values(MAPS, pod) == {"members/prod-0": "{}"}
    assert values(MAPS, ObjectMetadata(ObjectRef("pods", "prod-1"), 1, {}, {})) == {}


def test_what_patroni_wrote_is_read() -> None:
    leader = thing(
        "prod-leader",
        7,
        {
            "leader": "a",
            "ttl": "30",
            "acquireTime": "x",
            "renewTime": "y",
            "transitions": "2",
            "optime": "67108960",
            "slots": '{"a":67108960}',
            "retain_slots": '["b", "c"]',
            "failsafe": '{"a":"http://h:8008/patroni"}',
            "kubectl.kubernetes.io/last-applied-configuration": "{}",
        },
    )
    sync = thing("prod-sync", 8, {"leader": "a", "sync_standby": "b,c", "quorum": "1"})
    failover = thing("prod-failover", 9, {"leader": "a", "member": "b"})
    found = values(MAPS, leader, sync, failover)
    assert found["leader"] == "a"
    status = cluster_documents.read_status(found["status"])
    assert (status.optime, status.slots, status.retain_slots) == (67108960, {"a": 67108960}, ("b", "c"))
    assert cluster_documents.read_failsafe(found["failsafe"]) == {"a": "http://h:8008/patroni"}
    assert cluster_documents.read_sync(found["sync"]) == SyncState("a", ("b", "c"), 1)
    request = cluster_documents.read_failover_request(found["failover"])
    assert request is not None and (request.leader, request.candidate) == ("a", "b")


def test_what_is_written_is_what_patroni_reads() -> None:
    assert layouts.annotations_for("sync", cluster_documents.write_sync(SyncState("a", ("c", "b"), 0)), "S") == {
        "leader": "a",
        "sync_standby": "b,c",
        "quorum": "0",
        "pgctl/sync": "S",
        "pgctl/sync.text": None,
        "pgctl/sync.more": None,
    }
    assert layouts.annotations_for("status", '{"optime":5,"slots":{"a":5}}', "S") == {
        "optime": "5",
        "slots": '{"a":5}',
        "retain_slots": None,
        "lost_slots": None,
        "local_commits": None,
        "pgctl/status": "S",
        "pgctl/status.text": None,
        "pgctl/status.more": None,
    }
    assert layouts.annotations_for("failover", "{}", "S") == {
        "leader": None,
        "member": None,
        "scheduled_at": None,
        "pgctl/failover": "S",
        "pgctl/failover.text": None,
        "pgctl/failover.more": None,
        "pgctl/failover.by": None,
    }
    assert layouts.annotations_for("members/a", "{}", "S") == {"status": "{}", "pgctl/member": "S"}


@pytest.mark.parametrize(
    ("since", "by"), [({}, "alice at home"), ({"member": "c"}, None), ({"pgctl/failover": "of an earlier release"}, None)]
)
def test_the_requester_belongs_to_one_request(since: dict[str, str], by: str | None) -> None:
    signed = cluster_documents.write_failover_request(FailoverRequest("a", "b", by="alice at home"))
    notes = {name: text for name, text in layouts.annotations_for("failover", signed, "S").items() if text}
    assert (notes["leader"], notes["member"]) == ("a", "b")
    assert json.loads(values(MAPS, thing("prod-failover", 1, notes | since))["failover"]).get("by") == by


@pytest.mark.parametrize("key", ["leader", "status", "sync", "failover", "config", "events", "failsafe"])
@pytest.mark.parametrize("value", ["", "{}", "1", "null", '{"x": 1}', '{"broken": [1, ', '{"leader":"a"}'])
def test_any_text_comes_back(key: str, value: str) -> None:
    notes = {name: text for name, text in layouts.annotations_for(key, value, "S").items() if text is not None}
    found = values(MAPS, thing(MAPS.object_of(key).name, 1, notes))
    assert found[key] == value
    gone = layouts.annotations_for(key, None, "")
    left = {name: text for name, text in notes.items() if name not in gone}
    assert values(MAPS, thing(MAPS.object_of(key).name, 2, left)) == {}


@pytest.mark.parametrize(("key", "field"), [("status", "optime"), ("sync", "quorum"), ("failover", "leader")])
def test_a_field_that_patroni_lacks_hides_no_other_and_ends_with_its_document(key: str, field: str) -> None:
    def read(notes: dict[str, str]) -> object:
        return json.loads(values(MAPS, thing(MAPS.object_of(key).name, 1, notes))[key])

    document = {field: "x", "of_a_later_release": ["\u00e4", 1]}
    notes = {name: text for name, text in layouts.annotations_for(key, json.dumps(document), "S").items() if text}
    assert notes[field] == "x"
    assert read(notes) == document
    assert read(notes | {field: "of Patroni"}) == {field: "of Patroni"}
    assert read(notes | {f"pgctl/{key}": "of an earlier release"}) == {field: "x"}
    assert read({name: text for name, text in notes.items() if name != field}) == {}


def test_a_document_that_an_earlier_release_kept_whole_is_read() -> None:
    text = '{"optime":5,"current_site":"a"}'
    assert values(MAPS, thing("prod-leader", 1, {"pgctl/status": "S", "pgctl/status.text": text})) == {"status": text}


def test_what_a_peer_writes_counts_more_than_a_text_kept_whole() -> None:
    notes = {name: text for name, text in layouts.annotations_for("sync", "1", "S").items() if text is not None}
    assert values(MAPS, thing("prod-sync", 1, {**notes, "leader": "a"})) == {"sync": '{"leader":"a"}'}


def test_without_a_scope_each_key_says_whose_it_is() -> None:
    every = Layout("", False, {"application": "pg"}, "cluster-name")
    config = thing("prod-config", 1, {"config": "{}"}, {"cluster-name": "prod"})
    other = thing("test-2-leader", 1, {"leader": "x"}, {"cluster-name": "test-2"})
    assert values(every, config, other) == {"prod/config": "{}", "test-2/leader": "x"}
    assert every.selector == "application=pg" and MAPS.selector == "application=pg,cluster-name=prod"


# --- the book ---


def record(value: str, renewed: str, ttl: str = "30") -> dict[str, str]:
    return {"leader": value, "ttl": ttl, "acquireTime": "t", "renewTime": renewed, "transitions": "0"}


def test_a_lease_is_over_when_its_record_stood_still_for_its_ttl() -> None:
    book = ObservedCluster(MAPS)
    book.note(thing("prod-leader", 5, record("a", "1")), Instant(100))
    first = book.keys(Instant(129.9))["leader"]
    assert book.keys(Instant(130)) == {}
    book.note(thing("prod-leader", 6, {**record("a", "1"), "optime": "7"}), Instant(120))  # no renewal: only its status
    assert set(book.keys(Instant(130))) == {"status"}
    book.note(thing("prod-leader", 7, {**record("a", "2"), "optime": "7"}), Instant(131))
    assert set(book.keys(Instant(160))) == {"leader", "status"}
    renewed, taken_again = book.keys(Instant(160))["leader"], layouts.acquisition_annotations("a", "S", 30, "3", {})
    book.note(thing("prod-leader", 8, {name: text for name, text in taken_again.items() if text}), Instant(160))
    assert renewed.revision == first.revision != book.keys(Instant(160))["leader"].revision


@pytest.mark.parametrize(("member", "is_timed_again"), [("b", True), ("a", False)])
def test_a_deleted_lock_is_timed_from_the_first_news_of_its_deletion(member: str, is_timed_again: bool) -> None:
    book = ObservedCluster(MAPS, member)
    book.note(thing("prod-leader", 5, record("a", "1")), Instant(100))
    for now in (200, 220):
        book.note_list("configmaps", [], 9, Instant(now))
    assert ("leader" in book.keys(Instant(229.9))) is is_timed_again
    assert book.keys(Instant(230)) == {} and not book.may_have_missed_lock(Instant(220))


@pytest.mark.parametrize(
    ("last_seen", "comes_back", "waits"),
    [({}, False, True), ({}, True, True), (record("a", "1"), True, True), (record("b", "1"), True, False)],
)
def test_a_deletion_that_leaves_no_record_is_waited_for_too(last_seen, comes_back: bool, waits: bool) -> None:
    book = ObservedCluster(MAPS, "b")
    book.note(thing("prod-leader", 5, last_seen), Instant(100))
    empty = replace(thing("prod-leader", 8, {}), uid="another")
    for now in (200, 220):
        book.note_list("configmaps", [empty] * comes_back, 9, Instant(now))
    assert book.may_have_missed_lock(Instant(229.9)) is waits and not book.may_have_missed_lock(Instant(230))


def test_a_lock_that_was_restored_and_released_is_free_at_once() -> None:
    book = ObservedCluster(MAPS, "b")
    book.note(thing("prod-leader", 5, {}), Instant(100))
    book.note_list("configmaps", [], 6, Instant(101))
    for version, annotations in ((7, record("a", "1")), (8, {})):
        book.note(replace(thing("prod-leader", version, annotations), uid="another"), Instant(102))
    assert not book.may_have_missed_lock(Instant(102))


def test_old_news_renew_nothing() -> None:
    book = ObservedCluster(MAPS)
    book.note(thing("prod-leader", 6, record("a", "2")), Instant(100))
    book.note(thing("prod-leader", 5, record("a", "1")), Instant(125))
    assert book.keys(Instant(130)) == {}


@pytest.mark.parametrize(("ttl", "end"), [("5", 105), ("x", 120), ("", 120)])
def test_a_record_says_for_how_long_or_else_we_do(ttl: str, end: float) -> None:
    book = ObservedCluster(MAPS)
    book.ttl = Seconds(20)
    book.note(thing("prod-leader", 5, record("a", "1", ttl)), Instant(100))
    assert book.keys(Instant(end - 0.1)) and not book.keys(Instant(end))


def test_keys_of_one_object_have_revisions_of_their_own() -> None:
    book = ObservedCluster(MAPS)
    book.note(thing("prod-config", 5, {"config": "1", "initialize": "7"}), Instant(0))
    now = Instant(0)
    before = {key: stored.revision for key, stored in book.keys(now).items()}
    book.note(thing("prod-config", 9, {"config": "2", "initialize": "7"}), now)
    after = {key: stored.revision for key, stored in book.keys(now).items()}
    assert after["config"] != before["config"] and after["initialize"] == before["initialize"]
    book.note(thing("prod-config", 7, {"config": "1", "initialize": "7"}), now)  # late
    assert book.keys(now)["config"].value == "2"
    book.note_removed(ObjectRef("configmaps", "prod-config"), 12, now)
    assert book.keys(now) == {}


def test_a_list_takes_away_what_is_not_in_it() -> None:
    book = ObservedCluster(MAPS)
    book.note(thing("prod-sync", 5, {"leader": "a"}), Instant(0))
    book.note_list("configmaps", [thing("prod-config", 4, {"config": "1"})], 8, Instant(0))
    assert set(book.keys(Instant(0))) == {"config"} and book.newest_version("configmaps") == 8


def test_a_watch_may_add_an_object_while_a_list_is_noted() -> None:
    book = ObservedCluster(MAPS)
    watch = threading.Thread(target=book.note, args=(thing("prod-failover", 9, {"member": "b"}), Instant(0)))

    class Interrupting(str):
        """A resource that lets the watch run when it is first compared."""

        __hash__ = str.__hash__

        def __eq__(self, other: object) -> bool:
            if watch.ident is None:
                watch.start()
                watch.join(0.2)
            return str.__eq__(self, other)

    book.note(thing("prod-sync", 5, {"leader": "a"}), Instant(0))
    book.note_list(Interrupting("configmaps"), [], 8, Instant(0))
    watch.join()
    assert set(book.keys(Instant(0))) == {"failover"} and book.newest_version("configmaps") == 9


# --- labels ---


@pytest.mark.parametrize(
    ("state", "role", "leads", "label"),
    [
        ("running", "primary", True, "primary"),
        ("running", "standby_leader", True, "primary"),
        ("running", "primary", False, None),
        ("running", "replica", False, "replica"),
        ("running", "demoted", False, "demoted"),
        ("starting", "replica", False, None),
        ("stopped", "replica", False, None),
        ("starting", "replica", True, "primary"),
    ],
)
def test_the_role_label(state: str, role: str, leads: bool, label: str | None) -> None:
    member = json.dumps({"state": state, "role": role})
    assert kubernetes_options.pod_labels(LabelNames(), member, is_leader=leads) == {"role": label}


@pytest.mark.parametrize(("hazard", "label"), [("collation", None), ("parameters", None), ("replication-login", "replica")])
def test_a_standby_whose_answers_differ_is_in_no_service(hazard: str, label: str | None) -> None:
    member = write_member(Member("b", state="running", role="replica", hazard=hazard))
    assert kubernetes_options.pod_labels(LabelNames(), member, is_leader=False) == {"role": label}


def test_labels_go_by_the_names_that_were_chosen() -> None:
    names = LabelNames("r", "master", "master2", "slave", "tmp", {"boot": "yes"})
    running = {"boot": None, "tmp": "replica", "r": "slave"}
    assert kubernetes_options.pod_labels(names, '{"state":"running","role":"replica"}', is_leader=False) == running
    assert kubernetes_options.pod_labels(names, '{"state":"creating replica"}', is_leader=False) == {
        "boot": "yes",
        "tmp": None,
        "r": None,
    }
    assert kubernetes_options.needs_relabeling({"tmp": "replica"}, running)
    assert not kubernetes_options.needs_relabeling({"tmp": "replica", "r": "slave", "x": "y"}, running)
    assert kubernetes_options.pod_labels(names, "nonsense", is_leader=True)["r"] == "master"


# --- options and access ---


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({}, "labels is missing"),
        ({"labels": {"a": "b"}, "use_endpoints": "perhaps"}, "neither true nor false"),
        ({"labels": {"a": "b"}, "use_leases": "x"}, "use_leases is neither true nor false"),
        ({"labels": {"a": "b"}, "use_leases": "on", "use_endpoints": True}, "are both true"),
        ({"labels": {"a": "b"}, "ports": ["5432"]}, "not a list of ports"),
        ({"labels": ["a"]}, "not a mapping"),
    ],
)
def test_wrong_options_are_named(options: dict[str, object], message: str) -> None:
    with pytest.raises(ConfigError, match=message):
        kubernetes_options.read_options(StoreSection("kubernetes", options, scope="prod"))


def test_defaults_are_patronis() -> None:
    found = kubernetes_options.read_options(StoreSection("kubernetes", {"labels": {"a": "b"}}, scope="prod"))
    assert (
        found.ports == ({"port": 5432},) and found.label_names == LabelNames() and found.layout.scope_label == "cluster-name"
    )
    named = kubernetes_options.read_options(
        StoreSection(
            "kubernetes",
            {"labels": {"a": "b"}, "ports": [{"name": "pg", "port": "6432"}], "use_endpoints": "on"},
            scope="prod",
        )
    )
    assert named.ports == ({"name": "pg", "port": 6432},) and named.layout.resource == "endpoints"


def kubeconfig(directory: Path, **user: object) -> dict[str, object]:
    path = directory / "config"
    path.write_text(
        json.dumps(
            {
                "current-context": "one",
                "contexts": [
                    {"name": "one", "context": {"cluster": "c", "user": "u", "namespace": "ns"}},
                    {"name": "plain", "context": {"cluster": "p", "user": "u"}},
                ],
                "clusters": [
                    {"name": "c", "cluster": {"server": "https://h:6443/", "insecure-skip-tls-verify": True}},
                    {"name": "p", "cluster": {"server": "http://h:8080"}},
                ],
                "users": [{"name": "u", "user": user}],
            }
        ),
        encoding="utf-8",
    )
    return {"kubeconfig": str(path)}


def test_a_kubeconfig_leads_to_its_context(tmp_path: Path) -> None:
    (tmp_path / "token").write_text("fresh\n", encoding="utf-8")
    options = kubeconfig(tmp_path, tokenFile="token")
    found = credentials.read_access(options)
    assert (found.server, found.namespace) == ("https://h:6443", "ns")
    assert found.headers == {"authorization": "Bearer fresh"}
    assert found.tls is not None and not found.tls.verify
    plain = credentials.read_access({**options, "context": "plain", "namespace": "mine"})
    assert (plain.server, plain.namespace, plain.tls) == ("http://h:8080", "mine", None)
    assert "fresh" not in repr(found)
    with pytest.raises(ConfigError, match='there is no context "other"'):
        credentials.read_access({**options, "context": "other"})


def test_a_user_may_have_a_password_but_no_auth_provider(tmp_path: Path) -> None:
    found = credentials.read_access(kubeconfig(tmp_path, username="u", password="p"))
    assert found.headers["authorization"] == "Basic " + base64.b64encode(b"u:p").decode()
    with pytest.raises(ConfigError, match="has an auth-provider"):
        credentials.read_access(kubeconfig(tmp_path, **{"auth-provider": {"name": "gcp"}}))


def test_in_a_pod_the_service_account_counts(tmp_path: Path) -> None:
    (tmp_path / "token").write_text("one", encoding="utf-8")
    options: dict[str, object] = {"service_host": "fd00::1", "service_port": "6443", "kubeconfig": "/nowhere"}
    found = credentials.read_access(options, service_account=str(tmp_path))
    assert (found.server, found.namespace) == ("https://[fd00::1]:6443", "default")
    (tmp_path / "token").write_text("two", encoding="utf-8")
    again = credentials.read_access(options, service_account=str(tmp_path))
    assert again.headers["authorization"] == "Bearer two"


def test_without_any_way_in_it_is_said_what_to_do() -> None:
    with pytest.raises(ConfigError, match="Kubernetes API server") as caught:
        credentials.read_access({"kubeconfig": "/nowhere"})
    assert "set KUBECONFIG" in caught.value.hint


def test_options_of_the_client_may_be_texts(tmp_path: Path) -> None:
    options = {**kubeconfig(tmp_path, token="t"), "retriable_http_codes": "418, 423", "bypass_api_service": "false"}
    client = kubernetes_client.KubernetesClient(options, StillClock())
    assert (client._retriable_codes, client._bypass) == ({418, 423}, False)
    with pytest.raises(ConfigError, match="retriable_http_codes"):
        kubernetes_client.KubernetesClient({**options, "retriable_http_codes": ["5xx"]}, StillClock())


def test_servers_behind_the_service() -> None:
    found = kubernetes_client.server_urls(
        {
            "subsets": [
                {
                    "addresses": [{"ip": "10.0.0.1"}, {"ip": "fd00::2"}],
                    "ports": [{"name": "https", "port": 6443}, {"name": "http", "port": 80}],
                },
                {"ports": None},
            ]
        }
    )
    assert found == ["https://10.0.0.1:6443", "https://[fd00::2]:6443"]
    assert kubernetes_client.server_urls({}) == []


class StillClock:
    def now(self) -> Instant:
        return Instant(0)

    def wall(self) -> Wall:
        return Wall(1_700_000_000.5)

    def sleep(self, duration: Seconds) -> None:
        raise AssertionError("nothing waits here")


def test_stamps_differ_when_the_clock_stands_still() -> None:
    """Else a renewal would change nothing, and others would see a lease that is not renewed."""
    one, other = WriteStamps("a", StillClock()), WriteStamps("a", StillClock())
    assert one.time() == "2023-11-14T22:13:20.500000+00:00" < one.time()
    assert len({one.token(), one.token(), other.token(), other.token()}) == 4


@pytest.mark.parametrize(
    ("waits", "asked", "seconds"),
    [
        ({"a": [30], "b": []}, "ab", 0),
        ({"a": [5], "b": []}, "ab", 0),
        ({"a": [30], "b": [4]}, "abb", 4),
        ({"a": [2, 2]}, "aaa", 4),
        ({"a": [30], "b": [30]}, None, 0),
    ],
)
def test_only_the_server_that_asks_to_wait_is_spared(monkeypatch, waits, asked, seconds):
    """`waits` has each server's values of Retry-After, after which it answers."""
    hosts = []

    def request(_http, _method, url, **_):
        hosts.append(url.split("/")[2])
        if left := waits[hosts[-1]]:
            return Response(429, {"retry-after": str(left.pop())}, b"{}")
        return Response(200, {}, b'{"metadata": {"resourceVersion": "7"}}')

    monkeypatch.setattr(Http, "request", request)
    monkeypatch.setattr(Http, "drop_idle_connections", lambda _http: hosts.append("a new connection"))
    monkeypatch.setattr(credentials, "read_access", lambda *_, **__: credentials.KubernetesAccess("http://a", "", None))
    clock = ManualClock()
    began = clock.now()
    client = kubernetes_client.KubernetesClient({}, clock)
    client._endpoints.set_configured([f"http://{host}" for host in waits])
    if asked is None:
        with pytest.raises(StoreUnreachable, match="asks to wait"):
            client.call("GET", "/pods", began + 10)
        assert hosts == ["a", "b", "a new connection"]
    else:
        client.call("GET", "/pods", began + 10)
        assert "".join(hosts) == asked
    assert seconds <= clock.now() - began < seconds + 1
