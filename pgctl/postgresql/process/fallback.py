"""Starts a server so that a changed parameter cannot keep it down: see `config.last_run`."""

import logging
import signal
from collections.abc import Iterable

from pgctl.model.server.server_config import ServerConfig
from pgctl.postgresql.config import last_run, parameters
from pgctl.postgresql.config.last_run import LastRun
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import controldata, postmasters, start, start_errors
from pgctl.primitives.errors import ServerError, StillEnding, StillStarting
from pgctl.primitives.units import Instant

log = logging.getLogger(__name__)


def start_or_fall_back(instance: Instance, conf: ServerConfig, deadline: Instant, *, insist: bool = False) -> None:
    """Starts with the configured parameters, or else with those of the last run. Raises ServerError.

    A change that has failed is tried again only with `insist`.
    """
    last = last_run.read(instance)
    now = last_run.configured(instance)
    if last.still_fails(now) and not insist:
        log.warning("the server starts with the values that it last ran with for %s", ", ".join(last.failed))
        return _start(instance, conf, deadline, _arguments(instance, last, last.failed, standby=conf.standby))
    try:
        _start(instance, conf, deadline, [])
    except ServerError as error:
        changes = last.changes(now)
        if not changes or _proves_nothing(instance, error) or isinstance(error, start_errors.HbaError):
            raise
        log.error("%s; it is tried with the values that it last ran with for %s", error, ", ".join(changes))
        reason = error.detail or error.message
        _fall_back(instance, conf, deadline, last._replace(failed=changes, reason=reason), last)
    else:
        if last.failed:
            last_run.write(instance, last._replace(failed={}, reason=""))


def _fall_back(instance: Instance, conf: ServerConfig, deadline: Instant, failed: LastRun, before: LastRun) -> None:
    """Records the failure first, so that nobody sees the server running and the change untried."""
    last_run.write(instance, failed)
    try:
        _start(instance, conf, deadline, _arguments(instance, failed, failed.failed, standby=conf.standby))
    except ServerError as error:
        if not isinstance(error, StillStarting):
            last_run.write(instance, before)  # the change is not what keeps it down
        raise


def _proves_nothing(instance: Instance, error: ServerError) -> bool:
    return isinstance(error, StillStarting | StillEnding) or instance.cancelled()


def former_values(instance: Instance) -> list[str]:
    """The arguments that undo all changes since the last run, for a single-user server."""
    last = last_run.read(instance)
    return _arguments(instance, last, last.changes(last_run.configured(instance)), standby=False)


def _arguments(instance: Instance, last: LastRun, names: Iterable[str], *, standby: bool) -> list[str]:
    """The arguments that give these parameters their last values. A standby's limits stay as high as its primary's."""
    values = {name: last.values[name] for name in names}
    if standby:
        values = parameters.raised_to_control_data(values, controldata.read(instance))
    return [f"--{name}={value}" for name, value in values.items()]


def _start(instance: Instance, conf: ServerConfig, deadline: Instant, extra: list[str]) -> None:
    """Reloads a server whose command line differs from its files: only then does PostgreSQL report a pending restart."""
    configured = start.managed_parameters(instance, ServerConfig(standby=False))
    differs = bool(extra) or start.managed_parameters(instance, conf) != configured
    try:
        start.start(instance, conf, deadline, extra=extra)
    finally:
        if differs:
            postmasters.send(postmasters.find(instance), signal.SIGHUP)
