"""Starts the server, and falls back to the values of its last run if a changed parameter keeps it from starting.

`config.last_run` keeps those values, and the change that has failed.
"""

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
    record = last_run.read(instance)
    configured_values = last_run.configured(instance)
    if record.still_fails(configured_values) and not insist:
        log.warning("the server starts with the values that it last ran with for %s", ", ".join(record.failed))
        return _start(
            instance, conf, deadline, _former_value_arguments(instance, record, record.failed, standby=conf.standby)
        )
    try:
        _start(instance, conf, deadline, extra=[])
    except ServerError as error:
        changes = record.changes(configured_values)
        # The former values can help only if a parameter has changed, and may have caused the failure.
        if not changes or _is_inconclusive(instance, error) or isinstance(error, start_errors.HbaError):
            raise
        log.error("%s; it is tried with the values that it last ran with for %s", error, ", ".join(changes))
        reason = error.detail or error.message
        _start_with_former_values(instance, conf, deadline, record._replace(failed=changes, reason=reason), record)
    else:
        if record.failed:
            last_run.write(instance, record._replace(failed={}, reason=""))


def _start_with_former_values(
    instance: Instance, conf: ServerConfig, deadline: Instant, record_with_failure: LastRun, previous_record: LastRun
) -> None:
    """Records the failure and starts with the former values. If that fails too, it restores the record. Raises ServerError.

    The failure is recorded first, so that nobody sees a running server with a change that seems untried.
    """
    last_run.write(instance, record_with_failure)
    try:
        arguments = _former_value_arguments(instance, record_with_failure, record_with_failure.failed, standby=conf.standby)
        _start(instance, conf, deadline, extra=arguments)
    except ServerError as error:
        if not isinstance(error, StillStarting):
            last_run.write(instance, previous_record)  # the change is not what keeps it down
        raise


def _is_inconclusive(instance: Instance, error: ServerError) -> bool:
    """Returns whether a start has ended for a reason that says nothing about its parameters."""
    return isinstance(error, StillStarting | StillEnding) or instance.cancelled()


def former_values(instance: Instance) -> list[str]:
    """Returns the arguments that undo all changes since the last run, for a single-user server."""
    record = last_run.read(instance)
    return _former_value_arguments(instance, record, record.changes(last_run.configured(instance)), standby=False)


def _former_value_arguments(instance: Instance, record: LastRun, names: Iterable[str], *, standby: bool) -> list[str]:
    """Returns the arguments that give these parameters their last values.

    A standby's limits stay as high as its primary's.
    """
    values = {name: record.values[name] for name in names}
    if standby:
        values = parameters.raised_to_control_data(values, controldata.read(instance))
    return [f"--{name}={value}" for name, value in values.items()]


def _start(instance: Instance, conf: ServerConfig, deadline: Instant, extra: list[str]) -> None:
    """Starts the server with the `extra` arguments, and reloads it if its command line differs from its files.

    PostgreSQL reports the pending restart only after that reload.
    """
    # A primary's command line has the values of the files. A standby's may be raised to those of its primary.
    configured = start.managed_parameters(instance, ServerConfig(standby=False))
    differs_from_files = bool(extra) or start.managed_parameters(instance, conf) != configured
    try:
        start.start(instance, conf, deadline, extra=extra)
    finally:
        if differs_from_files:
            postmasters.send_signal(postmasters.find(instance), signal.SIGHUP)
