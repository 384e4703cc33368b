"""The procedures of docs/how-to/secrets.md for the DCS and for certificates, each to its end.

A client writes meanwhile. Then the old secret is revoked, and the cluster must still fail over.
"""

import shutil
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
import yaml
from kazoo.client import KazooClient
from kazoo.security import make_digest_acl, make_digest_acl_credential

from pgctl.config.sections import StoreSection
from pgctl.dcs import factory
from pgctl.dcs.store import Applied
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Seconds
from tests.contract import services_consul
from tests.contract.certificates import Authority
from tests.e2e import secured_dcs
from tests.e2e.cluster import PATIENCE, STEADY
from tests.e2e.editing import edit, section
from tests.e2e.served import ServedCluster, outside
from tests.e2e.writer import Writer

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]


def cluster_on(dcs, tmp_path):
    return ServedCluster(str(tmp_path / "cluster"), dcs, nodes=2, settings=STEADY, head_start=True)


def change_ctl(cluster, change):
    file = Path(cluster.plan.ctl_file)
    document = yaml.safe_load(file.read_text())
    change(document)
    file.write_text(yaml.safe_dump(document))


def offer(cluster, **options):
    """Writes these options of the DCS into the members' files, and returns what their reload says."""
    for name in cluster.names:
        edit(cluster.plan, name, lambda document: section(document, cluster.kind).update(options))
    result = cluster.pgctl("reload", "--force")
    return result.stdout + result.stderr


def adopt(cluster, **options):
    """Everybody uses these options from now on, also the command line and the test."""
    assert offer(cluster, **options) == "".join(f"{name} has reloaded its configuration.\n" for name in cluster.names)
    change_ctl(cluster, lambda document: document[cluster.kind].update(options))
    cluster.plan = replace(cluster.plan, outside={cluster.kind: {**cluster.plan.outside[cluster.kind], **options}})
    cluster.reopen_store()


def outlasts_the_revocation(cluster, writer, leader):
    """A change of the settings needs a write, a watch or reading of each member, and a write of each member's key."""
    for command in ("pause", "resume"):
        result = cluster.pgctl(command, "--wait")
        assert result.returncode == 0, result.stdout + result.stderr
    writer.wait_more(20)
    assert writer.failed == 0 and {each.member for each in writer.acknowledged} == {leader}


def fails_over(cluster, leader):
    cluster.lose_host(leader)
    cluster.end_lease(leader)
    return cluster.wait_leader(other_than=leader, timeout=240)


@pytest.mark.parametrize(
    "kind",
    [
        pytest.param("consul", marks=pytest.mark.store("consul")),
        pytest.param("etcd3", marks=[pytest.mark.store("etcd3"), pytest.mark.slow]),
    ],
)
def test_another_login(kind, tmp_path):
    with secured_dcs.secured(tmp_path / "dcs", kind, Authority(tmp_path / "ca")) as dcs:
        old = secured_dcs.add_login(dcs, "old", may_write=True)
        service = {"register_service": True, "service_check_interval": "1s"} if kind == "consul" else {}
        dcs = replace(dcs, options={**dcs.options, **old, **service})
        with cluster_on(dcs, tmp_path).running() as cluster:
            leader = cluster.wait_leader()
            with Writer(cluster) as writer:
                refusal = offer(cluster, **secured_dcs.add_login(dcs, "reader", may_write=False))
                assert refusal.count("the DCS cannot be used with it") == 2, refusal
                if kind == "consul":
                    without_service = services_consul.token(dcs.server, services_consul.PATRONI_POLICY)
                    assert offer(cluster, token=without_service).count("may not write the service") == 2
                adopt(cluster, **secured_dcs.add_login(dcs, "new", may_write=True))
                secured_dcs.revoke(dcs, old)
                outlasts_the_revocation(cluster, writer, leader)
            port = cluster.plan.node(fails_over(cluster, leader)).port
            if kind == "consul":
                primaries = f"/v1/health/service/{cluster.plan.scope}?passing&tag=primary"
                cluster.wait(
                    "the catalog names the new primary alone",
                    lambda: [each["Service"]["Port"] for each in dcs.server.ask("GET", primaries)] == [port],
                )


@pytest.mark.store("etcd")
def test_another_login_to_etcd_v2(tmp_path):
    """These are the requests of an agent's reload, without a cluster.

    The v2 API hashes the password for every request, and ignores --bcrypt-cost. A busy machine lacks the time for agents.
    """
    budget = Seconds(PATIENCE)
    ttl = Seconds(3600)
    with secured_dcs.secured(tmp_path / "dcs", "etcd", Authority(tmp_path / "ca")) as dcs:

        def with_login(login):
            return StoreSection("etcd", {**dcs.options, **login}, scope="e2e")

        old = secured_dcs.add_login(dcs, "old", may_write=True)
        reader = with_login(secured_dcs.add_login(dcs, "reader", may_write=False))
        new = with_login(secured_dcs.add_login(dcs, "new", may_write=True))
        with closing(factory.open_store(reader, SystemClock())) as trial, pytest.raises(StoreUnreachable, match="refused"):
            trial.check_members_rights("pg1", budget=budget)
        with closing(factory.open_store(with_login(old), SystemClock())) as store:
            assert isinstance(store.hold("pg1", ttl=ttl, budget=budget), Applied)
            assert store.log_in_with(new)
            store.check_members_rights("pg1", budget=budget)
            secured_dcs.revoke(dcs, old)
            assert isinstance(store.renew(ttl=ttl, budget=budget), Applied)
            assert store.snapshot(budget=budget).items["leader"].mine


@pytest.mark.slow
@pytest.mark.store("zookeeper")
def test_another_user_in_zookeeper(tmp_path):
    def acls(*users):
        return {f"digest:{make_digest_acl_credential(user, 'secret')}": ["ALL"] for user in users}

    def set_acls_of_all_nodes(*users):
        client = KazooClient(
            hosts=f"127.0.0.1:{dcs.server.port}", auth_data=[("digest", "old:secret"), ("digest", "new:secret")]
        )
        client.start()
        with closing(client):
            paths = [f"/{name}" for name in client.get_children("/") if name != "zookeeper"]
            for path in paths:
                paths += [f"{path}/{child}" for child in client.get_children(path)]
                client.set_acls(path, [make_digest_acl(user, "secret", all=True) for user in users])
            client.stop()

    login = {"auth_data": {"digest": "old:secret"}, "set_acls": acls("old")}
    with outside(tmp_path / "dcs", "zookeeper", "e2e", login) as dcs, cluster_on(dcs, tmp_path).running() as cluster:
        leader = cluster.wait_leader()
        with Writer(cluster) as writer:
            assert offer(cluster, auth_data={"digest": "new:secret"}).count("the DCS cannot be used with it") == 2
            adopt(cluster, auth_data={"digest": "old:secret"}, set_acls=acls("old", "new"))
            set_acls_of_all_nodes("old", "new")
            adopt(cluster, auth_data={"digest": "new:secret"})
            adopt(cluster, set_acls=acls("new"))
            set_acls_of_all_nodes("new")
            outlasts_the_revocation(cluster, writer, leader)
        fails_over(cluster, leader)


@pytest.mark.slow
@pytest.mark.store("etcd3")
def test_another_ca(tmp_path):
    """etcd, the REST API and their clients have certificates of one CA, and all trust one file."""
    old = Authority(tmp_path / "old")
    new = Authority(tmp_path / "new")
    trusted = Path(old.cacert)
    with secured_dcs.secured(tmp_path / "dcs", "etcd3", old) as dcs:
        cluster = cluster_on(dcs, tmp_path)
        files = dict(zip(("certfile", "keyfile"), old.issue("rest", "/CN=rest"), strict=True))

        def use_tls(document):
            document.setdefault("ctl", {}).update(files, cacert=old.cacert, verify="full")
            document.get("restapi", {}).update(files, cafile=old.cacert, verify_client="required")

        def reload_and_restart_etcd():
            adopt(cluster)
            dcs.server.kill()
            dcs.server.start()
            cluster.wait_healthy()

        change_ctl(cluster, use_tls)
        for name in cluster.names:
            edit(cluster.plan, name, use_tls)
        with cluster.running():
            leader = cluster.wait_leader()
            with Writer(cluster) as writer:
                trusted.write_text(trusted.read_text() + Path(new.cacert).read_text())
                reload_and_restart_etcd()
                for name, subject in {"dcs": "/CN=dcs", "client": "/O=lab", "rest": "/CN=rest"}.items():
                    for file in new.issue(name, subject):
                        shutil.copy(file, trusted.parent)
                adopt(cluster)
                shutil.copy(new.cacert, trusted)
                reload_and_restart_etcd()
                outlasts_the_revocation(cluster, writer, leader)
            fails_over(cluster, leader)
