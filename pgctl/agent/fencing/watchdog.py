"""Runs the kernel's watchdog on a leader. The watchdog resets the machine if neither agent nor fence can stop the server.

Invariant: while the device is open, the machine is reset before the lease ends, unless the lease was extended in time. The
device is closed only when the local server cannot confirm a commit, or in maintenance mode.

Three guards back each other up. The agent steps down cleanly. The fence stops the server if the agent does not. The
watchdog covers a frozen machine, or a dead fence. Each must act before the next, and all before another member may become
the leader.

To *ping* the device is to restart its timer. Writing the *magic character* before the device is closed stops the timer.

* The device is pinged when the DCS or the members have extended the lease, and only if the reset after this ping would
  still come before the lease ends. The lease counts from before the request was sent. A late reply causes no ping, so the
  previous ping still counts.
* Agent and fence must act before the kernel does, so leadership ends a few seconds (`slack`) before the reset. `extend`
  returns that deadline, and the shared lease and the fence use it.
* The device's timeout is ttl - safety_margin. A renewal extends the leadership by no more than that (`lead_duration`), so
  the leader renews more often. The timeout may therefore be shorter than loop_wait, which it may not be in Patroni.
* The agent holds the device, because it knows of the renewals. If it dies, the device is closed without the magic character
  and its timer keeps running. The fence stops the server and, once the server is proven gone, closes the device, whose
  path is in a marker file in the run directory. A new agent that finds the file also closes the device, or opens it again
  as leader.
* In mode `required` a member without an open device does not acquire the leader lock, and a leader steps down (fact
  `watchdog_failed`). In mode `automatic` it is the leader without one, and logs that once.
"""

import logging
import threading
from pathlib import Path

from pgctl.agent.fencing.record import WATCHDOG_FILE
from pgctl.agent.fencing.watchdog_devices import FileDevice, LinuxDevice
from pgctl.config.sections import WatchdogSection
from pgctl.primitives.clock import Clock
from pgctl.primitives.units import Instant

log = logging.getLogger(__name__)

MIN_TIMEOUT = 5
"""The timeout is at least this many seconds. A shorter one would leave agent and fence no time to act first."""


class Watchdog:
    """The loop's thread and the thread that renews the lease share one watchdog."""

    def __init__(self, section: WatchdogSection, run_dir: str, clock: Clock) -> None:
        self._lock = threading.Lock()
        self._section = section
        self._device = make_device(section)
        self._mark = Path(run_dir, WATCHDOG_FILE)
        """This marker file names the device that an agent has opened, so that the next agent can close it."""
        self._clock = clock
        self._requested_timeout = 0
        """The timeout in seconds that was last asked of the device, which may have chosen a shorter one."""
        self._timeout = 0
        """The timeout in seconds that the device has accepted, or 0 while the device is not open."""
        self._leadership_ends_at = Instant(0)
        """Leadership ends at this time unless the device is pinged again."""
        self._last_problem: str | None = None
        """Why the device could not be opened at the last attempt. The same reason is logged only once."""

    @property
    def open(self) -> bool:
        return self._timeout > 0

    @property
    def required(self) -> bool:
        return self._section.mode == "required"

    @property
    def missing(self) -> bool:
        """Returns whether a watchdog is required and not open."""
        return self.required and not self.open

    def unusable_reason(self, ttl: float) -> str | None:
        """Returns why a required watchdog cannot be opened, as far as is known without opening it, or None."""
        return self._reason_not_to_open(ttl) if self.missing else None

    def lead_duration(self, ttl: float) -> float:
        """Returns for how many seconds a renewal extends the leadership: the TTL, or less if the watchdog is open."""
        return min(ttl, self._timeout - slack(self._timeout)) if self.open else ttl

    def arm(self, ttl: float) -> str | None:
        """Opens the device if needed, which starts its timer. Returns why a required one cannot be opened, else None."""
        with self._lock:
            if self._section.mode == "off" or self.open:
                return None
            problem = self._reason_not_to_open(ttl) or self._open(ttl)
            if problem is not None and problem != self._last_problem:
                log.log(logging.ERROR if self.required else logging.INFO, "the watchdog is not used: %s", problem)
            self._last_problem = problem
            return problem if self.required else None

    def extend(self, deadline: Instant, ttl: float) -> Instant:
        """Pings the device, if that is safe, after the lease was extended to `deadline`. Returns when leadership ends."""
        with self._lock:
            if not self.open:
                return deadline
            try:
                if self._requested_timeout != requested_timeout(self._section, ttl):  # the TTL or the section has changed
                    self._set_timeout(ttl)
                elif self._clock.now() + self._timeout <= deadline:  # the reset would still come before the lease ends
                    self._device.ping()
                    self._leadership_ends_at = Instant(self._clock.now() + self._timeout - slack(self._timeout))
            except OSError as error:
                log.error("the watchdog cannot be pinged any more: %s", error.strerror)
                self._device.abandon()  # this closes it without the magic character, so its timer keeps running
                self._timeout = 0
            return min(deadline, self._leadership_ends_at)

    def close(self) -> None:
        """Stops the timer, also one that a previous agent has left running.

        Call this only if the server cannot write, or if the operator asks for it.
        """
        with self._lock:
            if not self.open and not self._mark.exists():
                return
            try:
                if not self.open:  # a previous agent has left the timer running, and only an open device can be stopped
                    self._device.open()
                if not self._device.close():
                    log.warning("this watchdog cannot be stopped: it was pinged once more, and will reset the machine")
            except OSError as error:
                log.warning("the watchdog could not be closed: %s", error.strerror)
                self._device.abandon()
            self._timeout = 0
            self._mark.unlink(missing_ok=True)

    def reconfigure(self, section: WatchdogSection) -> None:
        """Applies a new section. Closes the device if it changed or the mode is off; the next cycle opens the new one."""
        if section == self._section:
            return
        is_device_obsolete = section.mode == "off" or section.device != self._section.device
        if is_device_obsolete and self.open:
            self.close()
        with self._lock:
            if not self.open:
                self._device = make_device(section)
            self._section = section
            self._last_problem = None

    def _reason_not_to_open(self, ttl: float) -> str | None:
        seconds = requested_timeout(self._section, ttl)
        if seconds < MIN_TIMEOUT:
            return f"its time-out would be {seconds} s, less than {MIN_TIMEOUT}: lower watchdog.safety_margin or raise ttl"
        return self._device.unusable_reason()

    def _open(self, ttl: float) -> str | None:
        """Opens the device and sets its timeout. Returns why that failed, or None.

        The marker file is written first, so that another process can close a device that this one leaves open.
        """
        try:
            self._mark.write_text(self._section.device)
            self._device.open()
            problem = self._set_timeout(ttl)
        except OSError as error:
            problem = f"{self._section.device}: {error.strerror}"
            self._device.abandon()
        if problem is not None:
            self._timeout = 0
        else:
            log.info("the watchdog guards this machine  device=%s timeout=%ds", self._section.device, self._timeout)
        return problem

    def _set_timeout(self, ttl: float) -> str | None:
        """Sets the timeout and starts the timer. If the device offers no usable timeout, closes it and returns why."""
        self._requested_timeout = requested_timeout(self._section, ttl)
        accepted = self._device.set_timeout(self._requested_timeout)
        if not MIN_TIMEOUT <= accepted <= self._requested_timeout:
            self._device.close()
            self._timeout = 0
            return f"the device takes a time-out of {accepted} s in place of {self._requested_timeout} s"
        self._timeout = accepted
        self._leadership_ends_at = Instant(self._clock.now() + accepted - slack(accepted))
        return None


def slack(timeout: int) -> int:
    """Returns the seconds between the end of leadership and the machine's reset: a sixth of the timeout, from 1 to 3.

    The fence closes the device only after it has seen server and agent dead, which takes time on a busy machine.
    """
    return min(3, max(1, timeout // 6))


def requested_timeout(section: WatchdogSection, ttl: float) -> int:
    """Returns the timeout to ask of the device, in whole seconds: the TTL less the safety margin.

    The default margin is 5 s, or 4 s if the TTL is too short for that. A margin of -1 stands for half the TTL.
    """
    if section.safety_margin is None:
        default_margin = 5 if ttl - 5 >= MIN_TIMEOUT else 4
        return int(ttl - default_margin)
    if section.safety_margin == -1:
        return int(ttl // 2)
    return int(ttl - section.safety_margin)


def make_device(section: WatchdogSection) -> LinuxDevice:
    return FileDevice(section.device) if section.driver == "testing" else LinuxDevice(section.device)
