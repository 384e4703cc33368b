"""Files that earlier versions of the docs named, and what PostgreSQL needs of a volume."""

from pathlib import Path

import yaml

ROOT = Path(__file__).parents[2]


def manifests(name: str) -> dict[str, dict]:
    documents = yaml.safe_load_all((ROOT / "kubernetes" / name).read_text(encoding="utf-8"))
    return {f"{each['kind']}/{each['metadata']['name']}": each for each in documents}


def test_the_rights_by_themselves_are_those_of_the_cluster():
    alone, cluster, store = (manifests(f"{name}.yaml") for name in ("rbac", "cluster", "configmaps"))
    assert alone["Role/pgctl"]["rules"] == store["Role/pgctl"]["rules"]
    assert all(alone[each] == cluster[each] for each in ("ServiceAccount/pgctl", "RoleBinding/pgctl"))


def test_an_image_that_was_built_locally_is_used():
    (container,) = manifests("cluster.yaml")["StatefulSet/prod"]["spec"]["template"]["spec"]["containers"]
    assert container["imagePullPolicy"] == "IfNotPresent"


def test_a_mount_does_not_open_the_data_directory_to_its_group():
    context = manifests("cluster.yaml")["StatefulSet/prod"]["spec"]["template"]["spec"]["securityContext"]
    assert context["fsGroupChangePolicy"] == "OnRootMismatch"
