"""When the task for alerts runs."""

from types import SimpleNamespace

from pgctl.agent.notifier import Notifier
from pgctl.model.stored.cluster import Cluster
from tests.unit.agent.fakes import FakeClock


def test_an_agent_that_starts_without_alerts_polls_once_so_that_it_reports_no_restart_later():
    cluster = Cluster("prod")
    view = SimpleNamespace(settings=cluster.settings, last_read=cluster)
    published = SimpleNamespace(last_view=view, last_cluster=cluster)
    notifier = Notifier(SimpleNamespace(client=None, clock=FakeClock(), published_state=published))
    assert notifier.task.condition(view)
    notifier.poll()
    assert not notifier.task.condition(view)
