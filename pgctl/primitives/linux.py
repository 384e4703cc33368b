"""Makes the system calls that Python lacks, always or if it was built for an old C library, as that of conda-forge is.

The fence process imports this module, so it imports nothing of pgctl, and ctypes only for such a call.
"""

import _signal  # type: ignore[import-not-found]  # the signal module costs a megabyte for its enums
import os

# The numbers of these two calls are the same on every architecture but Alpha and MIPS: asm-generic/unistd.h.
_PIDFD_SEND_SIGNAL = 424
_PIDFD_OPEN = 434
_MFD_CLOEXEC = 1
_MFD_ALLOW_SEALING = 2
F_ADD_SEALS = 1033
F_SEAL_GROW = 4
_PR_SET_DUMPABLE = 4


def pidfd_open(pid: int) -> int:
    """Returns a descriptor of the process, which becomes readable when the process exits. Raises OSError."""
    if hasattr(os, "pidfd_open"):
        return os.pidfd_open(pid)
    return _call("syscall", _PIDFD_OPEN, pid, 0)


def pidfd_send_signal(pidfd: int, number: int) -> None:
    """Signals that very process, even if its pid is in use again. Raises OSError."""
    if hasattr(_signal, "pidfd_send_signal"):
        _signal.pidfd_send_signal(pidfd, number)
    else:
        _call("syscall", _PIDFD_SEND_SIGNAL, pidfd, number, 0, 0)


def memfd_create(name: str) -> int:
    """Returns a descriptor of a new file in memory, which children do not inherit. Raises OSError."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create(name, _MFD_CLOEXEC | _MFD_ALLOW_SEALING)
    return _call("memfd_create", name.encode(), _MFD_CLOEXEC | _MFD_ALLOW_SEALING)


def syncfs(directory: str) -> None:
    """Flushes the whole file system that holds the directory. Raises OSError."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_CLOEXEC)
    try:
        _call("syncfs", descriptor)
    finally:
        os.close(descriptor)


def watch_directory(directory: bytes, events: int) -> int:
    """Returns a descriptor from which these inotify events of the directory are read without waiting. Raises OSError."""
    descriptor = _call("inotify_init1", os.O_NONBLOCK | os.O_CLOEXEC)
    try:
        _call("inotify_add_watch", descriptor, directory, events)
    except OSError:
        os.close(descriptor)
        raise
    return descriptor


def allow_own_user() -> None:
    """Lets processes of the same user open /proc/PID/fd again, which a change of user forbids. Raises OSError."""
    _call("prctl", _PR_SET_DUMPABLE, 1, 0, 0, 0)


def _call(function: str, *arguments: int | bytes) -> int:
    """Calls a function of this host's C library. Raises OSError."""
    import ctypes

    c_arguments = (ctypes.c_long(argument) if isinstance(argument, int) else argument for argument in arguments)
    result: int = ctypes.CDLL(None, use_errno=True)[function](*c_arguments)
    if result < 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    return result
