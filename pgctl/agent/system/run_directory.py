"""Creates the run directory, and makes sure that no other user can change it, because the fence trusts its files."""

import errno
import os
import stat
from pathlib import Path

from pgctl.config import privileges
from pgctl.primitives.errors import ConfigError, explained

_HINT = "Set pgctl.run_dir to a directory that this user may write."


def make(path: str, *, in_pod: bool = False) -> None:
    """Makes the run directory, private to its owner. Raises ConfigError.

    `in_pod` allows parents that all may write: in a pod no other user sees them, and volumes often have that mode.
    """
    with explained(f"could not make the run directory {path}", hint=_HINT, kind=ConfigError):
        os.makedirs(path, mode=0o700, exist_ok=True)
        _check_is_private(path)
        _check_parents(path, in_pod)


def check(path: str, *, in_pod: bool) -> None:
    """Raises ConfigError if `make` would. It creates nothing."""
    with explained(f"could not make the run directory {path}", hint=_HINT, kind=ConfigError):
        nearest = privileges.nearest_existing(path)
        if nearest == path:
            _check_is_private(path)
        elif nearest != "/run" and not (os.path.isdir(nearest) and os.access(nearest, os.W_OK)):
            # Below /run, systemd may make the directory when it starts the unit.
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES))
        _check_parents(path, in_pod)


def _check_is_private(path: str) -> None:
    status = os.stat(path)
    others_may_write = status.st_mode & (stat.S_IWGRP | stat.S_IWOTH)
    if status.st_uid != os.getuid() or others_may_write:
        raise ConfigError(
            f"the run directory {path} is open to others",
            hint="It must belong to this user, and no other user may write into it.",
        )


def _check_parents(path: str, in_pod: bool) -> None:
    for parent in filter(os.path.exists, Path(os.path.realpath(path)).parents):
        mode = parent.stat().st_mode
        others_may_rename_entries = mode & stat.S_IWOTH and not mode & stat.S_ISVTX
        if others_may_rename_entries and not in_pod:
            raise ConfigError(
                f"the run directory {path} can be replaced by other users",
                detail=f"any user may write into {parent}",
                hint=f"Use `chmod o-w {parent}`, or set pgctl.run_dir to a directory elsewhere.",
            )
