"""Advice about an agent names the tool that runs it."""

import pytest

from pgctl.model import agent_advice, settings
from pgctl.model.cluster import Cluster


@pytest.mark.parametrize("advice", [agent_advice.find_cause, agent_advice.log, agent_advice.start])
def test_only_pods_get_kubectl(advice):
    on_hosts = Cluster("prod", settings=settings.Settings())
    in_pod = advice(on_hosts._replace(pod_namespace="db"), "prod-1")
    assert "`kubectl -n db " in in_pod and "prod-1" in in_pod and "host" not in in_pod
    assert "kubectl" not in advice(on_hosts, "db1")
