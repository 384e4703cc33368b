"""`Configuration` holds the options in effect, writes the server's files, and remembers what the server rejects.

Before the agent stops a running server, it checks that the server could start again with the new files. That check is the
*dry run* (`process.dry_run`). It is also made after a reload, and whenever one of the files has changed.
"""

import logging
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from pgctl.config import machine
from pgctl.model.members.member import RejectedParameter, empty_mapping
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

_DRY_RUN_TIMEOUT = Seconds(30.0)
"""The time limit for a dry run of a configuration. No cycle waits longer."""
_RETRY_WRITE_AFTER = Seconds(1.0)
_WRITE_TASK = "configuration files"


class Configuration:
    """This is the configuration of one data directory. Any thread may read the options; only one at a time may write."""

    def __init__(self, instance: Instance) -> None:
        self.bare_instance = instance
        """The instance without options. The method `instance` returns it with the options in effect."""
        self.dynamic: Mapping[str, object] = empty_mapping()
        """The cluster's `postgresql` section that is now in effect."""
        self.last_written: ServerConfig | None = None
        self._write_error: str | None = None
        """Why `last_written` is not in the files, except for its synchronous standbys."""
        self._retry_write_at = 0.0
        self._merge_cache: tuple[object, object, Options] = (None, None, Options())
        """This caches the local section, the cluster's section, and their merged options, which all periodic work needs."""
        self._overrides_cache: tuple[object, object, tuple[str, ...]] = (None, None, ())
        """This caches the same two sections with the result of `overrides`."""
        self._instance_cache = instance, instance
        """This caches a bare instance and the one with options that was made of it, which has already computed its paths."""
        self._checked_and_accepted = (Options(), Options())
        """These are the options that PostgreSQL checked last, and the same options without what it rejected."""
        self._rejected_in_settings: tuple[RejectedParameter, ...] = ()
        """PostgreSQL rejects these parameters of the settings."""
        self._rejected_in_file: tuple[RejectedParameter, ...] = ()
        """PostgreSQL rejects these lines of the operator's own file and of postgresql.auto.conf."""
        self._ineffective_alter_system: Mapping[str, str] = {}
        """These values of ALTER SYSTEM have no effect, and have been logged."""
        self._start_error: str | None = None
        """Why the running server could not start again, according to the last dry run."""
        self._fallback_reason: str | None = None
        """Why the server was started with other files than the configured ones."""
        self._watched_files: tuple[Path, ...] = ()
        """A start reads these files, as the server reported at the last dry run."""
        self._watched_stamp: object = None
        """This is the `files.stamp` of those files before the last dry run."""
        self._next_dry_run_at = 0.0
        """The time of the next dry run, if the server did not answer in the last one, so that no files are watched."""
        self._text_at_last_dry_run = ""
        """The content of the files at the last dry run, without the upstream."""

    def options(self, conf: ServerConfig | None = None) -> Options:
        """Returns the options of `conf`, or by default those of `dynamic`, which another thread may replace.

        Rejected parameters are left out, if these options have been checked.
        """
        local = self.bare_instance.section.local
        dynamic = self.dynamic if conf is None else conf.postgresql
        last_local, last_dynamic, configured = self._merge_cache
        if local is not last_local or dynamic is not last_dynamic:
            configured = pg_options.merge(local, dynamic)
            self._merge_cache = local, dynamic, configured
        checked, accepted = self._checked_and_accepted
        return accepted if configured == checked else configured

    def instance(self, conf: ServerConfig | None = None) -> Instance:
        """Returns the instance with the result of `options(conf)`."""
        bare = self.bare_instance
        options = self.options(conf)
        last_bare, instance = self._instance_cache
        if bare is not last_bare or options is not instance.options:
            instance = replace(bare, options=options)
            self._instance_cache = bare, instance
        return instance

    # --- what the server rejects --------------------------------------------------------------------------------------

    @property
    def rejected(self) -> tuple[RejectedParameter, ...]:
        """Returns the parameters and the lines of the operator's own file that the server rejects."""
        return self._rejected_in_settings + self._rejected_in_file

    @property
    def start_error(self) -> str:
        """Says why the running server could not start again, or why it was started with other files.

        It is empty otherwise.
        """
        return self._start_error or self._fallback_reason or ""

    @property
    def overrides(self) -> tuple[str, ...]:
        """Returns the cluster-wide keys for which the local section has another value."""
        local = self.bare_instance.section.local
        dynamic = self.dynamic
        last_local, last_dynamic, overrides = self._overrides_cache
        if local is not last_local or dynamic is not last_dynamic:
            overrides = pg_options.overrides(local, dynamic)
            self._overrides_cache = local, dynamic, overrides
        return overrides

    def rejected_in_section(
        self, document: Mapping[str, object], *, with_own: bool = False
    ) -> tuple[RejectedParameter, ...]:
        """Returns the parameters of a cluster-wide `postgresql` section that the server would reject.

        `with_own` includes the local section. Changes nothing; any thread may call it. Raises ServerError if the check
        fails.
        """
        local = self.bare_instance.section.local if with_own else empty_mapping()
        options = pg_options.merge(local, document)
        configured_names = {name for section in rejections.sections(options).values() for name in section}
        # Include directives name files of one host. They are rejected here, and removed before PostgreSQL sees them.
        includes = rejections.includes(pg_options.merge(empty_mapping(), document))
        options = rejections.apply(options, dict.fromkeys(rejections.sections(options), includes))
        _, rejected_by_server = parameter_check.check_options(replace(self.bare_instance, options=options))
        rejected = [parameter for parameter in rejected_by_server if parameter.name in configured_names]
        harmful = () if with_own else self._harmful_settings(options)
        return (*includes, *rejected, *harmful)

    def _harmful_settings(self, new_options: Options) -> tuple[RejectedParameter, ...]:
        """Returns the settings that PostgreSQL would accept, but that exceed this host's memory or lock this member out.

        Those that the local section overrides do not count.
        """
        section = self.bare_instance.section
        local_options = pg_options.merge(self.bare_instance.section.local, empty_mapping())
        cluster_parameters = {
            name: value for name, value in new_options.parameters.items() if name not in local_options.parameters
        }
        parameter_sets = (cluster_parameters, *new_options.role_parameters.values())
        locked_out = () if local_options.pg_hba else lockout.locked_out(section, self.options(), new_options)
        too_large: list[RejectedParameter] = []
        for parameters in parameter_sets:
            too_large += memory_limits.too_large(parameters, machine.memory())
        return (*too_large, *locked_out)

    def check_parameters(self, conf: ServerConfig, *, force: bool) -> None:
        """Asks PostgreSQL which parameters of `conf` it rejects, and logs each once.

        Accepted parameters are checked again only with `force`, which a start needs: binaries, libraries and slots may have
        changed.
        """
        configured = pg_options.merge(self.bare_instance.section.local, conf.postgresql)
        was_fully_accepted = self._checked_and_accepted == (configured, configured)
        if was_fully_accepted and not force:
            return
        try:
            accepted, rejected = parameter_check.check_options(replace(self.bare_instance, options=configured))
        except ServerError as error:
            log.warning("could not ask PostgreSQL whether it can take its parameters: %s", error)
            self._checked_and_accepted = (Options(), Options())
            self._rejected_in_settings = ()
            return
        _log_rejected(rejected, self._rejected_in_settings)
        self._checked_and_accepted = (configured, accepted)
        self._rejected_in_settings = rejected

    # --- its files ----------------------------------------------------------------------------------------------------

    def write(self, conf: ServerConfig, *, reload: bool) -> bool:
        """Writes all files, without what the server rejects, and returns whether any changed. Raises ServerError.

        `reload` says that the files are for a reload and not for a start, so accepted parameters need no new check.
        """
        self.last_written = conf
        self.check_parameters(conf, force=not reload)
        return self._write_files(conf)

    def write_only_sync_names(self, conf: ServerConfig, error: ServerError) -> bool:
        """Reports that `write` has failed, and sets only the synchronous standbys. Returns whether they have changed.

        Raises ServerError if that fails too.
        """
        changed = config_files.override_sync_names(self.instance(conf), conf)
        if str(error) != self._write_error:
            log.error("only synchronous_standby_names is kept up to date: %s", error.with_hint)
        self.bare_instance.failures.note(Subject.TASK, _WRITE_TASK, error)
        self._write_error = str(error)
        self._retry_write_at = self.bare_instance.after(_RETRY_WRITE_AFTER)
        return changed

    @property
    def is_write_due(self) -> bool:
        """Whether it is time to try again what `write_only_sync_names` has left out."""
        return self._write_error is not None and self.bare_instance.clock.now() >= self._retry_write_at

    def check_start_after_reload(self, conf: ServerConfig) -> None:
        """Checks after a reload whether the server could start again, if its files have changed or the last check failed.

        A new upstream or synchronous standby does not count as a change, as the server should not be kept busy then.
        """
        instance = self.instance(conf)
        text = config_files.text_without_upstream(instance)
        if text != self._text_at_last_dry_run or self.start_error:
            self._text_at_last_dry_run = text
            self._fallback_reason = None
            if self._run_dry_run(conf):
                config_files.save_accepted_hba(instance)

    def watch_files(self, conf: ServerConfig, *, force: bool) -> bool:
        """Repeats the dry run if a file has changed, or with `force`. Returns whether the result differs from the last one.

        It writes no configuration file, so it may run beside a cycle.
        """
        previous_error = self._start_error
        is_retry_due = not self._watched_files and self.bare_instance.clock.now() >= self._next_dry_run_at
        if force or is_retry_due or files.stamp(self._watched_files) != self._watched_stamp:
            self._run_dry_run(conf)
        return self._start_error != previous_error

    def _run_dry_run(self, conf: ServerConfig) -> bool:
        """Runs the dry run and records its result. Returns True only if the server is known to be able to start again."""
        instance = self.instance(conf)
        deadline = instance.after(_DRY_RUN_TIMEOUT)
        inputs = dry_run.read_inputs(instance, deadline)
        self._watched_files = inputs.files
        self._next_dry_run_at = deadline
        stamp = files.stamp(inputs.files)
        try:
            self._note_ineffective_alter_system(instance)
            error = dry_run.start_error(instance, conf, inputs, deadline)
        except ServerError as check_failure:
            log.warning("could not check whether the server could start again: %s", check_failure)
            return False
        finally:
            self._watched_stamp = stamp
        has_server_answered = bool(inputs.files)
        # Without the server's answer pg_hba.conf and the certificate were not checked, so an earlier error is not cleared.
        if error is not None or has_server_answered:
            self._note_start_error(error)
        return error is None and has_server_answered

    def _note_ineffective_alter_system(self, instance: Instance) -> None:
        """Reports the values of ALTER SYSTEM that have no effect, and logs each once. Raises ServerError."""
        values = overridden.ineffective_alter_system(instance)
        for name in self._ineffective_alter_system.keys() - values.keys():
            self.bare_instance.failures.clear(Subject.PARAMETER, name)
        for name, value in values.items() - self._ineffective_alter_system.items():
            reason = postgresql_section.why_ignored("parameters", name, value) or "only `pgctl edit-config` sets it"
            hint = f"Run ALTER SYSTEM RESET {name} on that server: {reason}."
            error = ServerError(f"a restart would not change {name} to {value}, so none is pending for it", hint=hint)
            log.warning("%s", error.with_hint)
            self.bare_instance.failures.note(Subject.PARAMETER, name, error)
        self._ineffective_alter_system = values

    def _note_start_error(self, error: ServerError | None) -> None:
        """Records why the server could not start again, and logs a new reason. None clears the reason."""
        failures = self.bare_instance.failures
        message = None if error is None else failures.clean(str(error))
        if error is None:
            failures.clear(Subject.FILES, "server")
        elif message != self._start_error:
            log.error("%s", error.with_hint)
            failures.note(Subject.FILES, "server", error)
        self._start_error = message

    def note_started(self, conf: ServerConfig, fallback_reason: str | None = None) -> None:
        """Notes that the server has started. `fallback_reason` says why it had to use other files than the current ones."""
        instance = self.instance(conf)
        self._text_at_last_dry_run = config_files.text_without_upstream(instance)
        self._fallback_reason = fallback_reason
        self._note_start_error(None)
        if fallback_reason is None:
            config_files.save_accepted_hba(instance)

    def check_restart(self, conf: ServerConfig) -> None:
        """Writes `conf`. Raises ServerError if the running server could not start again with it."""
        self.write(conf, reload=False)
        if libraries := [parameter for parameter in self.rejected if parameter.name in requirements.PRELOADED]:
            hint = "Install it, or take it out with `pgctl edit-config`. A server that is down starts without it."
            raise ServerError("the server would start without a library", detail=str(libraries[0]), hint=hint)
        self._require_startable(conf)

    def check_files(self, conf: ServerConfig) -> None:
        """Writes the files, without the operator's rejected lines. Raises ServerError if the server could not restart."""
        self._write_files(conf)
        self._require_startable(conf)

    def _write_files(self, conf: ServerConfig) -> bool:
        changed, rejected = parameter_check.write_files(self.instance(conf), conf)
        _log_rejected(rejected, self._rejected_in_file)
        self._rejected_in_file = rejected
        if self._write_error is not None:
            self._write_error = None
            self.bare_instance.failures.clear(Subject.TASK, _WRITE_TASK)
        return changed

    def _require_startable(self, conf: ServerConfig) -> None:
        dry_run.check(self.instance(conf), conf, self.bare_instance.after(_DRY_RUN_TIMEOUT))


def _log_rejected(rejected: tuple[RejectedParameter, ...], already_logged: tuple[RejectedParameter, ...]) -> None:
    for parameter in rejected:
        if parameter not in already_logged:
            log.error("the server cannot take %s; %s", parameter, parameter.consequence)
