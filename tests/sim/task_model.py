"""What the agent's tasks find in the simulator, where they would read files, query catalogs or run programs.

The whole table is scheduled as in a real agent. Such work takes time, and now and then it fails or hangs. No invariant may
depend on that.
"""

from functools import partial
from types import SimpleNamespace

from greenlet import getcurrent

from pgctl.agent import wiring
from pgctl.agent.collectors import databases, host, logins, proxies, server_log
from pgctl.agent.workers import analyzer
from pgctl.backup.agent import scheduler as backup_tasks
from pgctl.primitives.errors import ServerError
from tests.sim.local_server import nothing
from tests.sim.scheduler import sleep


def _work(*_: object) -> None:
    random = getcurrent().process.world.random
    fate = random.random()
    sleep(random.uniform(0.0, 30.0 if fate < 0.01 else 0.05))
    if fate > 0.99:
        raise ServerError("a program has failed")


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
        for kind in (databases.Databases, host.ConfigurationFiles, logins.Logins, server_log.ServerLog)
    ),
    (databases.Databases, "renew_catalogs", nothing),
    (host, "updates", SimpleNamespace(installed_version=str, is_replaced=lambda pid: False)),
    (proxies, "net", SimpleNamespace(responds=lambda *_: True, accepts=lambda *_: True, is_own_address=lambda _: False)),
)
