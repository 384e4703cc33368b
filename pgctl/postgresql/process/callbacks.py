"""Runs the operator's scripts. Callbacks run in the background; the agent waits for pre_promote and before_stop.

A command is split like a shell would split it, but runs without a shell. A new callback kills the running one and its
children; only on_reload leaves other callbacks alone.
"""

import fcntl
import logging
import os
import shutil
from collections.abc import Mapping, Sequence
from contextlib import nullcontext, suppress
from functools import partial

from pgctl.model.server.error_messages import Subject
from pgctl.postgresql import files, run
from pgctl.postgresql.instance import Instance, script_environment
from pgctl.postgresql.pg_options import Options
from pgctl.postgresql.run import Finished
from pgctl.primitives import linux, quoting
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, Seconds, show_duration

log = logging.getLogger(__name__)

_TIMEOUT_S = 60.0
"""The seconds that pre_promote or before_stop may take. A callback that takes longer is reported, and left running."""
_TEE_TIMEOUT_S = 0.1
_QUOTED_BYTES = 16 * 1024


class _Callback:
    """This is a running callback. `tee` passes its output on to the agent's, and keeps a copy in a memory file.

    The agent itself must not read that pipe, because a callback and its children may outlive it.
    """

    def __init__(self, action: str, command: Sequence[str], environment: Mapping[str, str], overdue_at: Instant) -> None:
        """Starts the callback, even if its output cannot be copied. Raises ServerError."""
        self.action = action
        self.overdue_at: Instant | None = overdue_at
        """When the callback is reported as taking too long. It is None once that has been reported."""
        self._tee: run.Program | None = None
        self._output_fd: int | None = None
        with suppress(OSError, ServerError):
            self._output_fd = linux.memfd_create(action)
            self._tee = run.start_tee(self._output_fd)
        try:
            tee_input = self._tee.stdin if self._tee is not None else None
            with tee_input or nullcontext() as pipe:
                self.program = run.start(command, env=environment, stdout=pipe, stderr=pipe)
        except ServerError:
            self.take_output()  # it closes the memory file
            raise

    def take_output(self) -> tuple[str, ...]:
        """Returns the last lines of output, and ends the copying.

        A child process that outlives the callback would otherwise make the memory file grow without limit.
        """
        if self._tee is not None:
            run.ends_within(self._tee, _TEE_TIMEOUT_S)
        descriptor = self._output_fd
        self._output_fd = None
        if descriptor is None:
            return ()
        with open(descriptor, "rb") as copy:
            with suppress(OSError):
                fcntl.fcntl(copy, linux.F_ADD_SEALS, linux.F_SEAL_GROW)  # `tee` can append no more
            copy.seek(max(0, os.fstat(descriptor).st_size - _QUOTED_BYTES))
            return tuple(copy.read().decode("utf-8", "replace").splitlines())


class Callbacks:
    """This runs the scripts, and notes their failures. At most one on_reload runs at a time, and one other callback."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._running: dict[str, _Callback] = {}
        """The running callback of each *lane*: on_reload runs in the lane "reload", and all the others share "other"."""
        self._role = ""
        """The role that the last callback was given. It is empty before the first one."""
        self._failed_scripts: dict[str, object] = {}
        """This has the `_script_stamp` of each action whose script has failed."""

    def run(self, options: Options, action: str, role: str) -> None:
        """Starts `command action role scope`, if one is configured for `action`."""
        self.reap(options)
        if action != "on_reload":  # that runs in another thread, with a role that may just have been replaced
            self._role = role
        command = _command(options, action)
        if not command:
            return
        lane = "reload" if action == "on_reload" else "other"
        previous = self._running.pop(lane, None)
        if previous is not None:
            outcome = "it was killed" if run.kill(previous.program) else "it could not be killed, and keeps running"
            log.warning("callback %s was still running when callback %s began: %s", previous.action, action, outcome)
            previous.take_output()
        try:
            arguments = [*run.split(command), action, role, self._instance.scope]
            environment = script_environment(self._instance.environment)
            self._running[lane] = _Callback(action, arguments, environment, self._instance.after(_TIMEOUT_S))
        except ServerError as error:
            self._note_failure(options, action, "failed", str(error))

    def reloaded(self, options: Options) -> None:
        """Runs on_reload, if an earlier callback has set the server's role."""
        if self._role:
            self.run(options, "on_reload", self._role)

    def ended(self, longest: Seconds) -> bool:
        """Waits up to `longest` for the running callback, and returns whether it has ended. on_reload does not count."""
        callback = self._running.get("other")
        return callback is None or run.ends_within(callback.program, longest)

    def wait(self, options: Options, longest: Seconds) -> None:
        """Waits up to `longest` for the running callback, and logs if it has not ended. on_reload does not count."""
        callback = self._running.get("other")
        if callback is not None and not self.ended(longest):
            log.warning("callback %s still runs after %.1f s: no longer waiting for it", callback.action, longest)
        self.reap(options)

    def reap(self, options: Options) -> None:
        """Collects the callbacks that have ended, and reports those that take too long.

        It also forgets the failure of a script that has been changed since it failed.
        """
        for lane, callback in list(self._running.items()):
            status = callback.program.poll()
            if status is not None and self._running.pop(lane, None) is callback:
                self._note_end(options, callback.action, Finished(status, callback.take_output()))
            elif callback.overdue_at is not None and self._instance.clock.now() >= callback.overdue_at:
                callback.overdue_at = None
                outcome = f"did not end within {show_duration(_TIMEOUT_S)}"
                self._note_failure(options, callback.action, outcome, quoting.failure_summary(callback.take_output()))
        for action, stamp in list(self._failed_scripts.items()):
            if stamp != _script_stamp(options, action):
                self._forget_failure(action)

    def run_and_wait(self, options: Options, action: str, deadline: Instant | None) -> ServerError | None:
        """Runs `pre_promote` or `before_stop` to its end. Returns its failure, or None."""
        command = _command(options, action)
        if not command:
            return None
        script_deadline = self._instance.after(_TIMEOUT_S)
        until = script_deadline if deadline is None else Instant(min(deadline, script_deadline))
        try:
            result = self._instance.run_script(run.split(command), until, on_line=partial(log.info, "%s: %s", action))
        except ServerError as error:
            return self._note_failure(options, action, "failed", str(error))
        return self._note_end(options, action, result)

    def _note_end(self, options: Options, action: str, result: Finished) -> ServerError | None:
        """Records how a script has ended, and returns its failure, or None after a success."""
        if not result.ok:
            return self._note_failure(options, action, f"failed with status {result.status}", result.quote)
        self._forget_failure(action)
        return None

    def _note_failure(self, options: Options, action: str, outcome: str, detail: str) -> ServerError:
        setting = f"callbacks.{action}" if action.startswith("on_") else action
        hint = f"Fix the script, or remove postgresql.{setting}."
        error = ServerError(f"the {action} script {outcome}", detail=detail, hint=hint)
        log.error("%s", error)
        self._failed_scripts[action] = _script_stamp(options, action)
        self._instance.failures.note(Subject.SCRIPT, action, error)
        return error

    def _forget_failure(self, action: str) -> None:
        self._failed_scripts.pop(action, None)
        self._instance.failures.clear(Subject.SCRIPT, action)


def _command(options: Options, action: str) -> str:
    return {**options.callbacks, "pre_promote": options.pre_promote, "before_stop": options.before_stop}.get(action) or ""


def _script_stamp(options: Options, action: str) -> object:
    """Returns a value that changes with the script's command and with its program."""
    command = _command(options, action)
    words = command.split()
    program = shutil.which(words[0]) if words else None
    return command, files.stamp([program] if program else [])
