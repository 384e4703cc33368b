"""The small process that runs permanently in pgctl-proxy.service. `pgctl proxy follow` replaces itself with it.

It reacts to HAProxy's health checks itself: `takeover` closes the sessions to a former primary, and `refusal` stops
PgBouncer while there is no primary.

Reading the DCS and writing the proxies' files needs all the code of the command line, and ten times the memory. So a child
process does that, the *follower*. It runs when the agent's `heartbeat` file shows a change of the settings, and for as long
as no agent writes that file.

Like the agent's fence process, the watcher does not import `typing`, `re`, `socket` and `subprocess`, or the modules of
pgctl that need them. They would double its memory.

It runs as the cluster's owner, whose files and socket it opens. Only its children are root again, for two fixed commands.
"""

import _signal  # type: ignore[import-not-found]
import os
import pwd
import sys
import time
from collections.abc import Sequence

from pgctl.setup.proxy import heartbeat, places
from pgctl.setup.proxy.refusal import Refusal
from pgctl.setup.proxy.takeover import CheckResults, Takeover

UNTIL_APPLIED = "--until-applied"
"""The option that makes `pgctl proxy follow` the follower."""
_POLL_INTERVAL = 0.5
_IDLE_POLL_INTERVAL = 10.0
"""Seconds between two polls of HAProxy while it logs nothing, in case a message was lost."""
_SYSTEMCTL_TIMEOUT = 10


class FollowerStarter:
    """Starts the follower process whenever the settings, or one of the `files` that it reads, may have changed.

    No change is missed: the inputs are noted before the follower starts and reads them, and compared after it has ended.
    """

    def __init__(self, files: Sequence[str], heartbeat_path: str = heartbeat.PATH) -> None:
        self._files = files
        self._heartbeat_path = heartbeat_path
        self._pid: int | None = None
        self._inputs_at_last_start: object = None

    def poll(self, now: float) -> int | None:
        """Starts a follower if one is needed, and returns the exit status of one that has just ended; else None.

        Raises OSError if none can be started.
        """
        if self._pid is not None:
            ended_pid, status = os.waitpid(self._pid, os.WNOHANG)
            if not ended_pid:  # the follower still runs
                return None
            self._pid = None
            return os.waitstatus_to_exitcode(status)
        settings_version = heartbeat.read(now, self._heartbeat_path)
        inputs = (settings_version, *map(_file_version, self._files))
        # Without a version no agent watches the settings, so the follower must do that itself.
        if settings_version is None or inputs != self._inputs_at_last_start:
            self._pid = _start_as_root([sys.executable, "-I", "-m", "pgctl.cli.main", "proxy", "follow", UNTIL_APPLIED])
            self._inputs_at_last_start = inputs
        return None


def _file_version(path: str) -> object:
    """Returns a value that changes when the file is written or replaced; None if it is missing."""
    try:
        status = os.stat(path)
    except OSError:
        return None
    return status.st_ino, status.st_mtime_ns, status.st_size


def replace_this_process(owner: str, files: Sequence[str]) -> None:
    """Replaces this process, which must be root, with the watcher. A change of the `files` starts the follower."""
    code = f"import sys; sys.path.append(sys.argv[1]); from {__name__} import main; sys.exit(main(*sys.argv[2:]))"
    package_parent = __file__.rpartition("/pgctl/")[0]  # with -S, Python would not find pgctl by itself
    os.execv(sys.executable, [sys.executable, "-I", "-S", "-c", code, package_parent, owner, *files])


def _become(user: pwd.struct_passwd) -> None:
    """Changes this process's user. Root stays its saved user id, as with `privileges.act_as`."""
    os.setresuid(0, 0, 0)
    os.initgroups(user.pw_name, user.pw_gid)
    os.setresgid(user.pw_gid, user.pw_gid, user.pw_gid)
    os.setresuid(user.pw_uid, user.pw_uid, 0)


def _start_as_root(command: list[str], timeout: int = 0) -> int:
    """Forks a child that runs the command as root, and returns its process id. Raises OSError.

    SIGALRM ends the child after `timeout` seconds; 0 sets no limit.
    """
    if pid := os.fork():
        return pid
    try:
        _become(pwd.getpwuid(0))
        _signal.alarm(timeout)
        os.execv(command[0], command)
    except OSError as error:
        _log(f"error: cannot execute {command[0]}: {error.strerror}")
    finally:
        os._exit(1)


def _control_pooler(verb: str) -> None:
    """Has systemd start or stop PgBouncer, and does not wait for that. Raises OSError."""
    pid = _start_as_root(["/bin/systemctl", verb, "--no-block", "pgctl-pgbouncer"], _SYSTEMCTL_TIMEOUT)
    _, wait_status = os.waitpid(pid, 0)
    if wait_status:
        raise ChildProcessError(f"systemctl {verb} pgctl-pgbouncer failed")


def _is_refusal_wanted() -> bool:
    try:
        with open(places.BEHAVIOURS, "rb") as file:
            return b"pooler_refusal" in file.read().split()
    except OSError:
        return False


def _log(message: str | None) -> None:
    if message:
        sys.stderr.write(f"{message}\n")


def _watch(starter: FollowerStarter) -> None:
    """Runs the watcher's loop until the follower has removed the proxies. Raises OSError if the follower fails."""
    takeover = Takeover(places.MASTER_SOCKET)
    results = CheckResults(places.WAKE_PORT)
    refusal = Refusal(takeover, _is_refusal_wanted, _control_pooler)
    polled_at = 0.0
    while True:
        is_woken = results.wait(_POLL_INTERVAL)
        now = time.clock_gettime(time.CLOCK_BOOTTIME)  # the agent's clock
        # While there is no primary, each round polls, because the pooler is stopped after a time and not after a message.
        if is_woken or refusal.lacks_primary or now - polled_at > _IDLE_POLL_INTERVAL:
            polled_at = now
            _log(takeover.poll())
            try:
                _log(refusal.poll(now))
            except OSError as error:
                _log(f"warning: {error}")
        exit_status = starter.poll(now)
        if exit_status:  # None means that no follower has just ended, and 0 that one has succeeded
            raise ChildProcessError(f"the process that writes their files has ended with status {exit_status}")
        if exit_status == 0 and not os.path.isdir(places.DIRECTORY):
            return  # the follower has removed the proxies, and their directory with them


def main(owner: str, *files: str) -> int:
    """Runs the watcher, and returns its exit status. After a failure systemd starts the unit again."""
    _signal.signal(_signal.SIGINT, _signal.SIG_DFL)
    try:
        _become(pwd.getpwnam(owner))
        _watch(FollowerStarter(files))
    except (OSError, KeyError) as error:
        _log(f"error: cannot keep the proxies configured: {error}")
        return 1
    return 0
