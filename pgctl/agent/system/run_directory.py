"""Creates the run directory, and makes sure that no other user can change it, because the fence trusts its files."""

import os
import stat
from pathlib import Path

from pgctl.primitives.errors import ConfigError, explained


def make(path: str, *, in_pod: bool = False) -> None:
    """Makes the run directory, private to its owner. Raises ConfigError.

    `in_pod` allows parents that all may write: in a pod no other user sees them, and volumes often have that mode.
    """
    hint = "Set pgctl.run_dir to a directory that this user may write."
    with explained(f"could not make the run directory {path}", hint=hint, kind=ConfigError):
        os.makedirs(path, mode=0o700, exist_ok=True)
        status = os.stat(path)
    others_may_write = status.st_mode & (stat.S_IWGRP | stat.S_IWOTH)
    if status.st_uid != os.getuid() or others_may_write:
        raise ConfigError(
            f"the run directory {path} is open to others",
            hint="It must belong to this user, and no other user may write into it.",
        )
    for parent in Path(os.path.realpath(path)).parents:
        mode = parent.stat().st_mode
        others_may_rename_entries = mode & stat.S_IWOTH and not mode & stat.S_ISVTX
        if others_may_rename_entries and not in_pod:
            raise ConfigError(
                f"the run directory {path} can be replaced by other users",
                detail=f"any user may write into {parent}",
                hint=f"Use `chmod o-w {parent}`, or set pgctl.run_dir to a directory elsewhere.",
            )
