"""Files that earlier versions of the docs named, and what PostgreSQL needs of a volume."""

from pathlib import Path

import yaml

from pgctl.model.settings import settings_table
from pgctl.setup.files import defaults

ROOT = Path(__file__).parents[2]


def manifests(name: str) -> dict[str, dict]:
    documents = yaml.safe_load_all((ROOT / "kubernetes" / name).read_text(encoding="utf-8"))
    return {f"{each['kind']}/{each['metadata']['name']}": each for each in documents}


def test_the_rights_by_themselves_are_those_of_the_cluster():
    alone, cluster, store = (manifests(f"{name}.yaml") for name in ("rbac", "cluster", "configmaps"))
    assert alone["Role/pgctl"]["rules"] == store["Role/pgctl"]["rules"]
    assert all(alone[each] == cluster[each] for each in ("ServiceAccount/pgctl", "RoleBinding/pgctl"))


def test_an_image_that_was_built_locally_is_used():
    (container,) = pod()["containers"]
    assert container["imagePullPolicy"] == "IfNotPresent"


def test_a_mount_does_not_open_the_data_directory_to_its_group():
    context = pod()["securityContext"]
    assert context["fsGroupChangePolicy"] == "OnRootMismatch"


def pod() -> dict:
    return manifests("cluster.yaml")["StatefulSet/prod"]["spec"]["template"]["spec"]


def begins_with() -> dict:
    return yaml.safe_load(manifests("cluster.yaml")["ConfigMap/prod-agent"]["data"]["pgctl.yaml"])["bootstrap"]["dcs"]


def test_the_cluster_begins_like_any_other():
    assert {name: value for name, value in begins_with().items() if name != "postgresql"} == settings_table.NEW_CLUSTER


def test_the_agents_roles_are_admitted_as_on_hosts():
    assert tuple(begins_with()["postgresql"]["pg_hba"][:-1]) == defaults.rules()[:-1]


def test_an_agent_has_as_long_to_end_as_under_systemd():
    unit = (ROOT / "systemd/pgctl-agent.service").read_text(encoding="utf-8")
    assert f"\nTimeoutStopSec={pod()['terminationGracePeriodSeconds']}\n" in unit
