"""Puts the simulated operating system below the agent's code, for as long as a history is played.

Most of the world reaches the agent as its `Platform` (see `agent`). The rest is listed here: threads, chance, signals, the
sockets that probe other hosts, the probe of the server and the steps of an upgrade. No code that decides is replaced.
"""

import ipaddress
import logging
import socket
import sys
import threading
import traceback
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

from greenlet import getcurrent

from pgctl.agent import wiring
from pgctl.agent.fencing import guard, record, signals
from pgctl.agent.shared.wakeup import Wakeup
from pgctl.agent.workers import host_watch, prewarm, prober
from pgctl.dcs import retry
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.primitives import http_connection, resolver, threads
from pgctl.setup.cli import etcd_hosts
from pgctl.upgrade.agent import jobs as upgrade_jobs
from tests.sim import (
    command_line,
    fence_model,
    fleet_model,
    local_server,
    network,
    recovery_model,
    remote_model,
    scheduler,
    still_world,
    task_model,
    upgrade_model,
)
from tests.sim.record_agents import UnexpectedError
from tests.sim.world import World

THREADING = SimpleNamespace(
    Thread=scheduler.Thread,
    Event=scheduler.Event,
    Lock=scheduler.Lock,
    Condition=scheduler.Condition,
    current_thread=getcurrent,
)


def _of_threads() -> Iterator[tuple[Any, str, object]]:
    yield threads, "threading", THREADING
    yield threads, "Latch", scheduler.Event
    yield threads, "queue", SimpleNamespace(SimpleQueue=scheduler.SimpleQueue)
    yield threads.Pool, "take", scheduler.take
    yield threads.Pool, "fill", local_server.nothing
    yield threads.Pool, "reserve", local_server.nothing
    for module in [module for name, module in sys.modules.items() if name.startswith("pgctl.agent.")]:
        for name, value in vars(module).items():
            if value is threading:
                yield module, name, THREADING
            elif value is Wakeup:
                yield module, name, scheduler.Event
            elif isinstance(value, type) and threading.Thread in value.__bases__ and value.__module__ == module.__name__:
                yield from ((value, method, getattr(scheduler.Thread, method)) for method in ("start", "join", "is_alive"))


def _refuse_real_request(*_: object) -> None:
    raise AssertionError("a simulated agent has used the real network")


def _resolve(host: str, _within: float | None = None) -> tuple[str, ...]:
    node = fleet_model.nodes(getcurrent().process.world).get(host)
    if node is not None:
        return (fleet_model.address(node),)
    try:
        return (str(ipaddress.ip_address(host)),)
    except ValueError:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known") from None


def _poll_etcd(*_: object) -> tuple[EtcdStatus, ...]:
    return still_world.poll_etcd(getcurrent().process.world).members


SUBSTITUTES = (
    (resolver, "addresses", _resolve),
    (etcd_hosts, "read", _poll_etcd),
    (etcd_hosts, "learners", lambda *_: {}),
    (http_connection.Exchange, "finish", _refuse_real_request),
    *_of_threads(),
    *(
        (module, function.__name__, function)
        for module in (guard, record, signals)
        for function in (*fence_model.SIGNALS, fence_model.now_ns)
        if hasattr(module, function.__name__)
    ),
    *task_model.SUBSTITUTES,
    *command_line.SUBSTITUTES,
    *recovery_model.SUBSTITUTES,
    *remote_model.SUBSTITUTES,
    (wiring, "machine", SimpleNamespace(memory=lambda: 0)),
    (host_watch, "_half_open_socket", network.ProbeSocket),
    (host_watch, "select", SimpleNamespace(poll=network.Poll, POLLOUT=0)),
    (host_watch, "resolver", SimpleNamespace(addresses=lambda name: (name,))),
    (prewarm, "prewarm", local_server.PREWARM),
    (prober, "serving", local_server.SERVING),
    (prober, "postmasters", local_server.POSTMASTERS),
    (upgrade_jobs, "archiver", upgrade_model.Archiver),
    (upgrade_jobs, "data_upgrade", upgrade_model.DataUpgrade),
    (upgrade_jobs, "live_upgrade", upgrade_model.LiveUpgrade),
)


class Log(logging.Handler):
    """Tells the agents' warnings in the story. The agent survives an unexpected error, and only logs its traceback."""

    def __init__(self, world: World) -> None:
        super().__init__()
        self._world = world

    def emit(self, record: logging.LogRecord) -> None:
        world = self._world
        member = getcurrent().process.name
        if not hasattr(record, "cycle"):
            world.tell(f"{member}: {record.levelname} {record.getMessage()}")
        if record.exc_info:
            world.note(UnexpectedError(world.now, member, "".join(traceback.format_exception(record.exc_info[1]))))


@contextmanager
def in_place(world: World) -> Iterator[None]:
    """Agents may run in `world` meanwhile. All its processes end afterwards."""
    logger = logging.getLogger("pgctl")
    with ExitStack() as stack:
        for owner, name, substitute in SUBSTITUTES:
            stack.enter_context(patch.object(owner, name, substitute))
        stack.enter_context(patch.object(retry, "attempts", partial(retry.attempts, chance=world.random.random)))
        stack.enter_context(patch.multiple(logger, handlers=[Log(world)], propagate=False))
        stack.callback(logger.setLevel, logger.level)
        logger.setLevel(logging.WARNING)
        stack.callback(world.end)
        yield
