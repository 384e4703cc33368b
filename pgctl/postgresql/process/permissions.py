"""Removes the permissions with which PostgreSQL refuses to start. A kubelet's fsGroup or a playbook may have given them.

No permission is ever added. Source: PostgreSQL 15, checkDataDir and check_ssl_key_file_permissions.
"""

import logging
import os
import stat
from contextlib import suppress
from pathlib import Path

from pgctl.postgresql.instance import Instance

log = logging.getLogger(__name__)


def restrict(instance: Instance) -> None:
    """Corrects the mode of the data directory, and of the TLS key if it lies there.

    The server reports what remains wrong.
    """
    _remove_mode_bits(instance.data_dir, 0o027)  # the group may not write, and others may do nothing
    key = instance.data_dir / str(instance.options.parameters.get("ssl_key_file") or "server.key")
    if Path(os.path.realpath(key)).is_relative_to(os.path.realpath(instance.data_dir)):
        _remove_mode_bits(key, 0o077)  # only the owner may have access


def _remove_mode_bits(path: Path, forbidden: int) -> None:
    with suppress(OSError):
        status = path.stat()
        if status.st_uid == os.geteuid() and (mode := stat.S_IMODE(status.st_mode)) & forbidden:
            path.chmod(mode & ~forbidden)
            log.warning('corrected the permissions of "%s", which PostgreSQL refuses  from=%04o to=%04o', path, mode,
                        mode & ~forbidden)  # fmt: skip
