"""What the agent's tasks find in the simulator, where they would read files, query catalogs or run programs.

The whole table is scheduled as in a real agent. Such work takes time, and now and then it fails or hangs. No invariant may
depend on that.
"""

from functools import partial
from types import SimpleNamespace

from greenlet import getcurrent

import pgctl
from pgctl.agent import wiring
from pgctl.agent.collectors import databases, hazard, host, logins, parameters, proxies, server_log
from pgctl.agent.workers import analyzer
from pgctl.backup.agent import scheduler as backup_tasks
from pgctl.model.reports.etcd_status import EtcdHost
from pgctl.primitives.errors import ServerError
from pgctl.setup.etcd import etcd_program
from pgctl.upgrade.agent import on_server, own_restart
from pgctl.upgrade.host_report import HostReport
from tests.sim.local_server import nothing
from tests.sim.scheduler import sleep


def _work(*_: object) -> None:
    random = getcurrent().process.world.random
    fate = random.random()
    sleep(random.uniform(0.0, 30.0 if fate < 0.01 else 0.05))
    if fate > 0.99:
        raise ServerError("a program has failed")


def _are_binaries_replaced(_pid: int) -> bool:
    process = getcurrent().process
    return process.world.nodes[process.name].server.changes.are_binaries_replaced


def _report_host(server, *_: object) -> HostReport:
    model = server.node.server
    if not model.running:
        raise ServerError("the server does not run")
    changes = model.changes
    return HostReport("/usr/bin", model.version + changes.installed, restart_changes=changes.are_binaries_replaced)


def _with_simulated_work(tasks_of, services):
    return [task._replace(work=_work) for task in tasks_of(services)]


OF_FEATURES = tuple(
    partial(_with_simulated_work, tasks_of) if tasks_of is backup_tasks.tasks else tasks_of
    for tasks_of in wiring.FEATURES.tasks
)

SUBSTITUTES = (
    (analyzer, "Analysis", lambda timeline: SimpleNamespace(proceed=_work, analyzed=0)),
    *(
        (kind, "collect", nothing)
        for kind in (
            databases.Databases,
            host.ConfigurationFiles,
            logins.Logins,
            server_log.ServerLog,
            parameters.ResultParameters,
        )
    ),
    (on_server, "report", _report_host),
    (own_restart, "updates", SimpleNamespace(installed_version=lambda: pgctl.__version__)),
    (etcd_program, "restart", lambda *_, **__: EtcdHost()),
    (databases.Databases, "renew_catalogs", nothing),
    (hazard.FirstComparison, "_compare", nothing),
    (host, "updates", SimpleNamespace(installed_version=str, is_replaced=_are_binaries_replaced)),
    (
        proxies,
        "net",
        SimpleNamespace(
            answers_greeting=lambda *_: True, accepts_connection=lambda *_: True, is_own_address=lambda _: False
        ),
    ),
)
