"""The operator's scripts. Callbacks run in the background; the agent waits for pre_promote and before_stop.

A command is split like a shell would split it, but runs without a shell. A new callback kills the running one and its
children; only on_reload leaves other callbacks alone.
"""

import logging

from pgctl.postgresql import run
from pgctl.postgresql.instance import Instance, script_environment
from pgctl.postgresql.options import Options
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, Seconds

log = logging.getLogger(__name__)

_LONGEST = 60.0
"""The longest time in seconds that pre_promote or before_stop may take."""


class Callbacks:
    """The running callbacks: at most one on_reload, and one other."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._running: dict[str, tuple[str, run.Program]] = {}
        self._role = ""

    def run(self, options: Options, action: str, role: str) -> None:
        """Starts `command action role scope`, if one is configured for `action`."""
        self.reap()
        self._role = role
        command = options.callbacks.get(action)
        if not command:
            return
        place = "reload" if action == "on_reload" else "other"
        old = self._running.pop(place, None)
        if old is not None:
            ended = "it was killed" if run.kill(old[1]) else "it could not be killed, and keeps running"
            log.warning("callback %s was still running when callback %s began: %s", old[0], action, ended)
        try:
            words = [*run.split(command), action, role, self._instance.scope]
            self._running[place] = (action, run.start(words, env=script_environment(self._instance.environment)))
        except ServerError as error:
            log.error("could not run callback %s: %s", action, error)

    def reloaded(self, options: Options) -> None:
        """Runs on_reload, if an earlier callback has set the server's role."""
        if self._role:
            self.run(options, "on_reload", self._role)

    def ended(self, longest: Seconds) -> bool:
        """Whether the callback that runs ends within `longest`. on_reload does not count."""
        return "other" not in self._running or run.ends_within(self._running["other"][1], longest)

    def wait(self, longest: Seconds) -> None:
        """Waits for the end of the callback that runs."""
        action = self._running["other"][0] if "other" in self._running else ""
        if not self.ended(longest):
            log.warning("callback %s still runs after %.1f s: no longer waiting for it", action, longest)
        self.reap()

    def reap(self) -> None:
        """Collects the callbacks that have ended, and logs failures."""
        for place, (action, child) in list(self._running.items()):
            status = child.poll()
            if status is not None:
                self._running.pop(place, None)
                if status:
                    log.warning("callback %s ended with status %d", action, status)

    def run_and_wait(self, options: Options, action: str, deadline: Instant | None) -> bool:
        """Runs `pre_promote` or `before_stop` to its end. True if it succeeded, or if there is none."""
        command = options.pre_promote if action == "pre_promote" else options.before_stop
        if not command:
            return True
        longest = self._instance.after(_LONGEST)
        until = longest if deadline is None else Instant(min(deadline, longest))
        try:
            done = self._instance.run_script(
                run.split(command), until, on_line=lambda line: log.info("%s: %s", action, line)
            )
        except ServerError as error:
            log.error("could not run %s: %s", action, error)
            return False
        if not done.ok:
            log.error("%s ended with status %d", action, done.status)
        return done.ok
