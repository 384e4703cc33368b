"""How Kubernetes lets us in: rights, tokens, authorities, servers behind the service; and the manifests."""

import contextlib
import json
import os
import shutil
import subprocess
import threading
import time
import urllib.error
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import yaml

from pgctl.config.sections import StoreSection
from pgctl.dcs.kubernetes.client import KubernetesClient
from pgctl.dcs.kubernetes.store import KubernetesStore
from pgctl.dcs.store import ABSENT, Store
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Seconds
from tests.contract import services_kubernetes
from tests.contract.certificates import Authority
from tests.contract.kubernetes_namespace import CLOCK, LABELS, RUNNING, SOON, TTL, Namespace, applied, values, works
from tests.contract.kubernetes_proxy import KubernetesProxy
from tests.contract.services import wait_for
from tests.contract.services_kubernetes import KubeApi

pytestmark = [pytest.mark.contract, pytest.mark.store("kubernetes")]


WAYS = {"configmaps": {}, "endpoints": {"use_endpoints": True}, "leases": {"use_leases": True}}
"""Manifest → the options with which its rights are enough."""


def manifest(name: str, kind: str) -> Any:
    documents = yaml.safe_load_all(Path(f"kubernetes/{name}.yaml").read_text(encoding="utf-8"))
    return next(each for each in documents if each["kind"] == kind)


def grant(
    namespace: Namespace, name: str, kind: str, *, way: str = "configmaps", without: tuple[str, str] = ("", "")
) -> None:
    """Applies the rights of a manifest to a user or service account, but for one (resource, verb)."""
    account, binding = manifest("cluster", "ServiceAccount"), manifest("cluster", "RoleBinding")
    role = manifest(way, "Role")
    for rule in role["rules"]:
        rule["verbs"] = [verb for verb in rule["verbs"] if (rule["resources"][0], verb) != without]
    role["rules"] = [rule for rule in role["rules"] if rule["verbs"]]
    rights = f"/apis/rbac.authorization.k8s.io/v1/namespaces/{namespace.name}"
    namespace.server.make(f"{namespace.path}/serviceaccounts", account)
    namespace.server.make(f"{rights}/roles", role)
    subject = {"kind": kind, "name": name, **({"namespace": namespace.name} if kind == "ServiceAccount" else {})}
    namespace.server.make(f"{rights}/rolebindings", {**binding, "subjects": [subject]})


def surround(namespace: Namespace, pod: str) -> None:
    """Gives the pod a StatefulSet of one, and the cluster a Service for reads."""
    template = {"metadata": {"labels": LABELS}, "spec": {"containers": [{"name": "a", "image": "a"}]}}
    spec = {"replicas": 1, "selector": {"matchLabels": LABELS}, "template": template}
    made = namespace.server.ask(
        "POST", f"/apis/apps/v1/namespaces/{namespace.name}/statefulsets", {"metadata": {"name": "prod"}, "spec": spec}
    )
    owner = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "prod", "uid": made["metadata"]["uid"]}
    namespace.server.patch(f"{namespace.path}/pods/{pod}", {"metadata": {"ownerReferences": [owner]}})
    spec = {"clusterIP": "None", "selector": {**LABELS, "role": "replica"}, "ports": [{"port": 5432}]}
    namespace.server.make(f"{namespace.path}/services", {"metadata": {"name": "reads"}, "spec": spec})


def lives(namespace: Namespace, way: str, patience: float) -> None:
    """All that a member asks for, once. A watch without its right only reports nothing, for `patience` seconds."""
    store = namespace.open("a", token="ha", **WAYS[way])
    for known in (ABSENT, None):
        applied(store.put("config", "{}", expect=known, budget=SOON))
    applied(store.put("members/a", RUNNING, ttl=TTL, budget=SOON))
    applied(store.hold("a", ttl=TTL, guard={"sync": ABSENT}, budget=SOON))
    applied(store.renew(ttl=TTL, budget=SOON))
    heard: list[frozenset[str]] = []
    since = store.snapshot(budget=SOON).revision
    watching = threading.Thread(target=lambda: watch(store, since, heard))
    watching.start()
    # Each resource has a stream of its own, which only a change on that resource puts to the test.
    other = namespace.open("b", **WAYS[way])
    applied(other.put("sync", "1", budget=SOON))
    applied(other.put("leader", "b", budget=SOON))
    namespace.server.patch(
        f"{namespace.path}/pods/a", {"metadata": {"annotations": {"status": RUNNING.replace("running", "stopped")}}}
    )
    wait_for(lambda: {"sync", "leader", "members/a"} <= frozenset().union(*heard), within=patience, what="the changes")
    assert store.services(budget=SOON).get("replica") == (f"reads.{namespace.name}.svc", 5432)
    assert store.removed_members(["prod-0", "prod-1"], budget=SOON) == {"prod-1"}
    applied(store.delete("leader", budget=SOON))
    store.close()
    watching.join()
    for key in ("leader", "members/a"):
        applied(namespace.open("a", token="ha", **WAYS[way]).delete(key, budget=SOON))
    if way == "endpoints":
        namespace.server.ask("GET", f"{namespace.path}/services/prod-config")
    if way == "leases":
        path = f"/apis/discovery.k8s.io/v1/namespaces/{namespace.name}/endpointslices/prod-ipv4"
        assert not namespace.server.ask("GET", path)["endpoints"]


def watch(store: Store, since: Revision, heard: list[frozenset[str]]) -> None:
    with contextlib.suppress(StoreUnreachable):
        store.watch(since, heard.append, budget=Seconds(60))


def rights(way: str) -> list[tuple[str, str]]:
    return [(rule["resources"][0], verb) for rule in manifest(way, "Role")["rules"] for verb in rule["verbs"]]


def lives_without(server: KubeApi, way: str, without: tuple[str, str]) -> bool:
    """Whether a member can live with all the rights of a manifest but that one."""
    namespace = Namespace(server)
    namespace.pod("a", "10.1.2.3")
    surround(namespace, "a")
    grant(namespace, "ha", "User", way=way, without=without)
    some = next(each for each in rights(way) if each != without)
    wait_for(partial(allowed, namespace, *some), within=60, what="the rights to be known")
    try:
        lives(namespace, way, patience=5 if without[0] else 60)
    except (StoreUnreachable, AssertionError, urllib.error.HTTPError):
        if not without[0]:
            raise
        return False
    finally:
        namespace.close()
    return True


@pytest.mark.slow
def test_every_right_of_the_manifests_is_needed(namespace: Namespace) -> None:
    """Without any one of them a member cannot live, so none is there for nothing."""
    tried = [(way, right) for way in WAYS for right in [("", ""), *rights(way)]]
    with ThreadPoolExecutor(6) as pool:
        lived = list(pool.map(lambda each: lives_without(namespace.server, *each), tried))
    assert [each for each, enough in zip(tried, lived, strict=True) if enough] == [(way, ("", "")) for way in WAYS]


def allowed(namespace: Namespace, resource: str, verb: str) -> bool:
    asked = {"spec": {"user": "ha", "resourceAttributes": {"namespace": namespace.name, "resource": resource, "verb": verb}}}
    answer = namespace.server.ask("POST", "/apis/authorization.k8s.io/v1/subjectaccessreviews", asked)
    return bool(answer["status"]["allowed"])


def test_the_rights_of_the_manifest_are_enough_and_without_them_it_says_so(namespace: Namespace) -> None:
    namespace.pod("a")
    store = namespace.open("a", token="ha")
    with pytest.raises(StoreUnreachable, match="forbidden") as caught:
        store.snapshot(budget=SOON)
    assert "the files in kubernetes/" in caught.value.hint
    with pytest.raises(StoreUnreachable, match="forbidden"):
        store.put("config", "1", budget=SOON)
    grant(namespace, "ha", "User")
    wait_for(lambda: works(store), within=60, what="the rights to be known")
    applied(store.put("config", "{}", expect=ABSENT, budget=SOON))
    applied(store.put("members/a", RUNNING, ttl=TTL, budget=SOON))
    held = applied(store.hold("a", ttl=TTL, guard={"sync": ABSENT}, budget=SOON))
    applied(store.renew(ttl=TTL, budget=SOON))
    store.watch(store.snapshot(budget=SOON).revision, lambda keys: None, budget=Seconds(0.5))
    applied(store.delete("leader", expect=held.revision, budget=SOON))
    applied(store.delete("members/a", budget=SOON))
    assert values(store) == {"config": "{}"}


def test_a_trial_write_shows_that_a_login_may_only_read(namespace: Namespace) -> None:
    applied(namespace.open("b").hold("b", ttl=TTL, budget=SOON))
    grant(namespace, "ha", "User", without=("configmaps", "patch"))
    store = namespace.open("a", token="ha")
    wait_for(lambda: works(store), within=60, what="the rights to be known")
    with pytest.raises(StoreUnreachable, match="forbidden"):
        store.try_write(budget=SOON)


def test_a_service_accounts_token_is_read_again_when_it_is_refused(namespace: Namespace, tmp_path: Path) -> None:
    grant(namespace, "pgctl", "ServiceAccount")
    account = f"{namespace.path}/serviceaccounts/pgctl/token"
    token = namespace.server.ask("POST", account, {"spec": {"expirationSeconds": 600}})["status"]["token"]
    directory = tmp_path / "account"
    directory.mkdir()
    (directory / "token").write_text("worn out", encoding="utf-8")
    os.link(namespace.server.directory / "ca.crt", directory / "ca.crt")
    options = {
        "labels": services_kubernetes.LABELS,
        "namespace": namespace.name,
        "service_host": "127.0.0.1",
        "service_port": str(namespace.server.port),
    }
    section = StoreSection("kubernetes", options, scope="prod")
    client = KubernetesClient(options, CLOCK, service_account=str(directory))
    store = namespace.keep(KubernetesStore(section, CLOCK, client))
    with pytest.raises(StoreUnreachable, match="Unauthorized") as caught:
        store.snapshot(budget=Seconds(2))
    assert "token" in caught.value.hint and "worn" not in str(caught.value)
    (directory / "token").write_text(token, encoding="utf-8")
    wait_for(lambda: works(store), within=60, what="the rights to be known")
    applied(store.put("config", "1", budget=SOON))
    assert values(store) == {"config": "1"}


def test_authorities_are_read_again_when_the_server_has_another_certificate(
    namespace: Namespace, middle: KubernetesProxy, tmp_path: Path
) -> None:
    """It is another authority's now: nothing is believed until that is in the file, and then at once."""
    directory, other = tmp_path / "account", Authority(tmp_path / "other")
    directory.mkdir()
    (directory / "token").write_text("admin", encoding="utf-8")
    shutil.copy(namespace.server.directory / "ca.crt", directory / "ca.crt")
    options = {
        "labels": services_kubernetes.LABELS,
        "namespace": namespace.name,
        "service_host": "127.0.0.1",
        "service_port": str(middle.port),
    }
    section = StoreSection("kubernetes", options, scope="prod")
    store = namespace.keep(KubernetesStore(section, CLOCK, KubernetesClient(options, CLOCK, service_account=str(directory))))
    applied(store.put("config", "1", budget=SOON))
    middle.certify(*other.issue("server", "/CN=server"))
    with pytest.raises(StoreUnreachable, match="certificate not accepted"):
        store.snapshot(budget=Seconds(2))
    shutil.copy(other.cacert, directory / "ca.crt")
    assert values(store) == {"config": "1"}


def test_a_program_logs_in_until_its_word_expires_or_is_refused(namespace: Namespace, tmp_path: Path) -> None:
    """First with a token, then with one that the server refuses, then with a certificate."""
    authority = namespace.server.directory
    words = ["x509", "-req", "-CA", str(authority / "ca.crt"), "-CAkey", str(authority / "ca.key"), "-CAcreateserial"]
    asked = ["req", "-newkey", "rsa:2048", "-nodes", "-subj", "/O=system:masters/CN=me", "-keyout", "key", "-out", "asked"]
    for command in (asked, [*words, "-in", "asked", "-out", "certificate"]):
        subprocess.run(["openssl", *command], cwd=tmp_path, check=True, capture_output=True)
    pair = [(tmp_path / name).read_text(encoding="utf-8") for name in ("certificate", "key")]
    soon = datetime.now(UTC) + timedelta(seconds=3)
    said = [
        {"token": "admin", "expirationTimestamp": soon.isoformat()},
        {"token": "worn out"},
        {"clientCertificateData": pair[0], "clientKeyData": pair[1]},
    ]
    version = "client.authentication.k8s.io/v1"
    for number, status in enumerate(said, 1):
        credential = {"apiVersion": version, "kind": "ExecCredential", "status": status}
        (tmp_path / str(number)).write_text(json.dumps(credential), encoding="utf-8")
    script = f'cd {tmp_path}; echo run >> runs; cat "$(wc -l < runs)"'
    path = Path(namespace.server.kubeconfig(namespace.server.port))
    document = json.loads(path.read_text(encoding="utf-8"))
    document["users"][0]["user"] = {"exec": {"command": "sh", "args": ["-c", script], "apiVersion": version}}
    (tmp_path / "config").write_text(json.dumps(document), encoding="utf-8")
    store = namespace.open(kubeconfig=str(tmp_path / "config"))
    runs = tmp_path / "runs"
    assert not runs.exists()
    applied(store.put("config", "1", budget=SOON))
    assert values(store) == {"config": "1"}
    assert runs.read_text(encoding="utf-8") == "run\n" or datetime.now(UTC) >= soon
    time.sleep(max(0.0, (soon - datetime.now(UTC)).total_seconds()))
    for _ in range(2):
        assert values(store) == {"config": "1"} and runs.read_text(encoding="utf-8") == "run\n" * 3


def test_servers_are_asked_directly_when_the_service_is_to_be_bypassed(
    namespace: Namespace, middle: KubernetesProxy, caplog: pytest.LogCaptureFixture
) -> None:
    """The service's address dies; the server behind it is still found."""
    subset = {"addresses": [{"ip": "127.0.0.1"}], "ports": [{"name": "https", "port": namespace.server.port}]}
    middle.instead["/api/v1/namespaces/default/endpoints/kubernetes"] = {
        "metadata": {"resourceVersion": "1"},
        "subsets": [subset],
    }
    store = namespace.open(port=middle.port, bypass_api_service=True)
    applied(store.put("config", "1", budget=SOON))
    asked = list(middle.asked)
    applied(store.put("config", "2", budget=SOON))
    assert values(store) == {"config": "2"} and middle.asked == asked
    plain = namespace.open(port=middle.port, bypass_api_service=True)
    middle.refusals += [(403, {})]
    applied(plain.put("config", "3", budget=SOON))
    assert values(plain) == {"config": "3"} and middle.asked[-1] == f"GET {namespace.path}/pods"
    (line,) = [record.getMessage() for record in caplog.records]
    assert line == "bypass_api_service has no effect, for a right is missing: as the test wants it"


# --- the manifests ---


@pytest.mark.parametrize("file", ["cluster", *WAYS])
def test_a_real_api_server_takes_the_manifests(namespace: Namespace, file: str) -> None:
    for document in yaml.safe_load_all(Path(f"kubernetes/{file}.yaml").read_text(encoding="utf-8")):
        version, plural = document["apiVersion"], document["kind"].lower() + "s"
        path = f"/{'api' if version == 'v1' else 'apis'}/{version}/namespaces/{namespace.name}/{plural}"
        made = namespace.server.ask("POST", f"{path}?fieldValidation=Strict", document)
        assert made["metadata"]["name"] == document["metadata"]["name"]
