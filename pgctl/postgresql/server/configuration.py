"""`Configuration` holds the options in effect, writes the server's files, and remembers what the server rejects.

Before the agent stops a running server, it checks that the server could start again with the new files.
"""

import logging
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from pgctl.config import machine
from pgctl.model.members.member import RejectedParameter, nothing
from pgctl.model.server.error_messages import Subject
from pgctl.model.server.server_config import ServerConfig
from pgctl.model.settings import memory_limits, postgresql_section
from pgctl.postgresql import files, pg_options
from pgctl.postgresql.config import config_files, lockout, rejections, requirements
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.pg_options import Options
from pgctl.postgresql.process import dry_run, overridden, parameter_check
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Seconds

log = logging.getLogger(__name__)

_PATIENCE = Seconds(30.0)
"""The time limit for a dry run of a configuration. No cycle waits longer."""


class Configuration:
    """The configuration of one data directory. Any thread may read the options; only one at a time may write."""

    def __init__(self, instance: Instance) -> None:
        self.bare = instance
        """The instance without options."""
        self.dynamic: Mapping[str, object] = nothing()
        """The cluster's `postgresql` section that is now in effect."""
        self.last_written: ServerConfig | None = None
        self._merged: tuple[object, object, Options] = (None, None, Options())
        """The local and the cluster's section that were merged last, and the result. All periodic work asks for it."""
        self._overrides: tuple[object, object, tuple[str, ...]] = (None, None, ())
        """The same for `overrides`."""
        self._last_instance = instance, instance
        """A bare instance, and the one with options that was made of it last. That one has worked out its paths."""
        self._accepted = (Options(), Options())
        self._rejected: tuple[RejectedParameter, ...] = ()
        self._rejected_in_file: tuple[RejectedParameter, ...] = ()
        self._altered_in_vain: Mapping[str, str] = {}
        self._start_error: str | None = None
        self._fallback: str | None = None
        """Why the server was started with other files than the configured ones."""
        self._watched: tuple[Path, ...] = ()
        self._stamp: object = None
        """The state of the files that a start reads, before their last dry run."""
        self._retry_at = 0.0
        """When the dry run is repeated if the server has not named those files."""
        self._tried = ""
        """The content of the files at the last dry run, without the upstream."""

    def options(self, conf: ServerConfig | None = None) -> Options:
        """The options of `conf`, or by default those of `dynamic`, which another thread may replace.

        Rejected parameters are left out, if these options have been checked.
        """
        local = self.bare.section.local
        dynamic = self.dynamic if conf is None else conf.postgresql
        last_local, last_dynamic, configured = self._merged
        if local is not last_local or dynamic is not last_dynamic:
            configured = pg_options.merge(local, dynamic)
            self._merged = local, dynamic, configured
        checked, accepted = self._accepted
        return accepted if configured == checked else configured

    def instance(self, conf: ServerConfig | None = None) -> Instance:
        """The instance with these options."""
        bare = self.bare
        options = self.options(conf)
        last_bare, instance = self._last_instance
        if bare is not last_bare or options is not instance.options:
            instance = replace(bare, options=options)
            self._last_instance = bare, instance
        return instance

    # --- what the server cannot take ----------------------------------------------------------------------------------

    @property
    def rejected(self) -> tuple[RejectedParameter, ...]:
        """The parameters and the lines of the operator's own file that the server rejects."""
        return self._rejected + self._rejected_in_file

    @property
    def start_error(self) -> str:
        """Why the running server could not start again with its files, or with their replacements; empty if it could."""
        return self._start_error or self._fallback or ""

    @property
    def overrides(self) -> tuple[str, ...]:
        """The cluster-wide keys for which the local section has another value."""
        local = self.bare.section.local
        dynamic = self.dynamic
        last_local, last_dynamic, overrides = self._overrides
        if local is not last_local or dynamic is not last_dynamic:
            overrides = pg_options.overrides(local, dynamic)
            self._overrides = local, dynamic, overrides
        return overrides

    def rejected_of(self, document: Mapping[str, object], *, with_own: bool = False) -> tuple[RejectedParameter, ...]:
        """The parameters of a cluster-wide `postgresql` section that the server would reject.

        `with_own` includes the local section. Changes nothing; any thread may call it. Raises ServerError if the check
        fails.
        """
        local = self.bare.section.local if with_own else nothing()
        options = pg_options.merge(local, document)
        asked = {name for section in rejections.sections(options).values() for name in section}
        named = rejections.includes(pg_options.merge(nothing(), document))
        options = rejections.apply(options, dict.fromkeys(rejections.sections(options), named))
        rejected = parameter_check.accepted(replace(self.bare, options=options))[1]
        return (*named, *(each for each in rejected if each.name in asked), *(() if with_own else self._unfit(options)))

    def _unfit(self, new: Options) -> tuple[RejectedParameter, ...]:
        """What the server would take and this member could not live with, unless the local section overrides it."""
        section = self.bare.section
        own = pg_options.merge(self.bare.section.local, nothing())
        sizes = {name: value for name, value in new.parameters.items() if name not in own.parameters}
        sets = (sizes, *new.role_parameters.values())
        locked_out = () if own.pg_hba else lockout.locked_out(section, self.options(), new)
        return (*(each for one in sets for each in memory_limits.too_large(one, machine.memory())), *locked_out)

    def check_parameters(self, conf: ServerConfig, *, again: bool) -> None:
        """Asks PostgreSQL which parameters of `conf` it rejects, and logs each once.

        Accepted parameters are checked again only with `again`, which a start needs: binaries, libraries and slots may have
        changed.
        """
        configured = pg_options.merge(self.bare.section.local, conf.postgresql)
        if self._accepted == (configured, configured) and not again:
            return
        try:
            accepted, rejected = parameter_check.accepted(replace(self.bare, options=configured))
        except ServerError as error:
            log.warning("could not ask PostgreSQL whether it can take its parameters: %s", error)
            self._accepted, self._rejected = (Options(), Options()), ()
            return
        _log_rejected(rejected, self._rejected)
        self._accepted, self._rejected = (configured, accepted), rejected

    # --- its files ----------------------------------------------------------------------------------------------------

    def write(self, conf: ServerConfig, *, reload: bool) -> bool:
        """Writes all files, without what the server cannot take; True if any changed. Raises ServerError."""
        self.last_written = conf
        self.check_parameters(conf, again=not reload)
        return self._write_files(conf)

    def look_for_start_fault(self, conf: ServerConfig) -> None:
        """After a reload, checks whether the server could start again: when its files have changed, and until it passes.

        A new upstream or synchronous standby does not count as a change, as the server should not be kept busy then.
        """
        instance = self.instance(conf)
        written = config_files.apart_from_upstream(instance)
        if written != self._tried or self.start_error:
            self._tried = written
            self._fallback = None
            if self._try_start(conf):
                config_files.keep_hba(instance)

    def watch_files(self, conf: ServerConfig, *, force: bool) -> bool:
        """See `Server.watch_files`. It writes no file, so it may run beside a cycle."""
        before = self._start_error
        is_retry_due = not self._watched and self.bare.clock.now() >= self._retry_at
        if force or is_retry_due or files.stamp(self._watched) != self._stamp:
            self._try_start(conf)
        return self._start_error != before

    def _try_start(self, conf: ServerConfig) -> bool:
        """Notes whether the server could start again, and returns whether it is known that it could."""
        instance = self.instance(conf)
        deadline = instance.after(_PATIENCE)
        inputs = dry_run.read_inputs(instance, deadline)
        self._watched = inputs.files
        self._retry_at = deadline
        stamp = files.stamp(inputs.files)
        try:
            self._note_altered_in_vain(instance)
            error = dry_run.start_error(instance, conf, inputs, deadline)
        except ServerError as unchecked:
            log.warning("could not check whether the server could start again: %s", unchecked)
            return False
        finally:
            self._stamp = stamp
        if error is not None or inputs.files:
            self._note_start_error(error)
        return error is None and bool(inputs.files)

    def _note_altered_in_vain(self, instance: Instance) -> None:
        """Reports the values of ALTER SYSTEM that have no effect, and logs each once. Raises ServerError."""
        values = overridden.altered_in_vain(instance)
        for name in self._altered_in_vain.keys() - values.keys():
            self.bare.failures.clear(Subject.PARAMETER, name)
        for name, value in values.items() - self._altered_in_vain.items():
            place = postgresql_section.why_ignored("parameters", name, value) or "only `pgctl edit-config` sets it"
            hint = f"Run ALTER SYSTEM RESET {name} on that server: {place}."
            error = ServerError(f"a restart would not change {name} to {value}, so none is pending for it", hint=hint)
            log.warning("%s", error.with_hint)
            self.bare.failures.note(Subject.PARAMETER, name, error)
        self._altered_in_vain = values

    def _note_start_error(self, error: ServerError | None) -> None:
        failures = self.bare.failures
        message = None if error is None else failures.clean(str(error))
        if error is None:
            failures.clear(Subject.FILES, "server")
        elif message != self._start_error:
            log.error("%s", error.with_hint)
            failures.note(Subject.FILES, "server", error)
        self._start_error = message

    def started(self, conf: ServerConfig, fault: str | None = None) -> None:
        """Notes that the server has started. `fault` says why it had to use other files than the current ones."""
        instance = self.instance(conf)
        self._tried = config_files.apart_from_upstream(instance)
        self._fallback = fault
        self._note_start_error(None)
        if fault is None:
            config_files.keep_hba(instance)

    def check_restart(self, conf: ServerConfig) -> None:
        """Writes `conf`. Raises ServerError if the running server could not start again with it."""
        self.write(conf, reload=False)
        if libraries := [each for each in self.rejected if each.name in requirements.PRELOADED]:
            hint = "Install it, or take it out with `pgctl edit-config`. A server that is down starts without it."
            raise ServerError("the server would start without a library", detail=str(libraries[0]), hint=hint)
        self._dry_run(conf)

    def check_files(self, conf: ServerConfig) -> None:
        """Raises ServerError if the running server could not start again. Rejected lines of the operator are left out."""
        self._write_files(conf)
        self._dry_run(conf)

    def _write_files(self, conf: ServerConfig) -> bool:
        changed, rejected = parameter_check.write_files(self.instance(conf), conf)
        _log_rejected(rejected, self._rejected_in_file)
        self._rejected_in_file = rejected
        return changed

    def _dry_run(self, conf: ServerConfig) -> None:
        dry_run.check(self.instance(conf), conf, self.bare.after(_PATIENCE))


def _log_rejected(rejected: tuple[RejectedParameter, ...], before: tuple[RejectedParameter, ...]) -> None:
    for each in rejected:
        if each not in before:
            log.error("the server cannot take %s; %s", each, each.consequence)
