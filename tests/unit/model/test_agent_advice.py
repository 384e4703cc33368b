"""Advice about an agent names the tool that runs it."""

import pytest

from pgctl.model import agent_advice, settings
from pgctl.model.cluster import Cluster


@pytest.mark.parametrize("advice", [agent_advice.log, agent_advice.status, agent_advice.restart])
def test_pods_get_kubectl_and_hosts_systemd(advice):
    on_hosts = Cluster("prod", settings=settings.Settings())
    in_pod = advice(on_hosts._replace(pod_namespace="db"), "prod-1")
    assert in_pod.startswith("kubectl -n db ") and in_pod.endswith(" prod-1")
    assert advice(on_hosts, "db1") == advice(None, "db1") and advice(None, "db1").endswith(" pgctl-agent")
