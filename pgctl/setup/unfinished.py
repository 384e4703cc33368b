"""Reads from this host's files which commands have left their work half done. `verdict` has their names and findings.

No command keeps a record of its progress. These are the signs by which its next run continues, so they are also right
after a power failure, and after a run of an earlier release. The functions raise PgctlError.
"""

import os
from collections.abc import Iterator

from pgctl.config import units
from pgctl.config.layout import Layout
from pgctl.setup import verdict
from pgctl.setup.files import configuration
from pgctl.setup.rotation import authority, passwords
from pgctl.setup.system import host

_RESTORE_METHOD = "from_backup"
"""`setup --from-backup` writes this bootstrap method, and removes it in its last step."""


def read_commands(layout: Layout, *, has_data: bool) -> Iterator[str]:
    """Yields the unfinished commands of a host that is in a cluster. A restore counts once the cluster `has_data`."""
    config_text = host.text_of(layout.configuration) or ""
    if has_data and configuration.section(config_text, "bootstrap").get("method") == _RESTORE_METHOD:
        yield verdict.RESTORE
    if configuration.FORCE_NEW_CLUSTER in (host.text_of(layout.etcd) or "").splitlines(keepends=True):
        yield verdict.RESET_VOTES
    if passwords.progress(config_text).pending:
        yield verdict.ROTATE_PASSWORDS
    if os.path.exists(layout.ca_key) and authority.is_pending(layout):  # a witness has no key of the CA
        yield verdict.ROTATE_CA


def is_half_joined(layout: Layout) -> bool:
    """Returns whether a host on which `setup` or `join` has begun does not use the unit that these enable last."""
    config_text = host.text_of(layout.configuration)
    return config_text is None or not units.read(configuration.last_unit(config_text)).is_in_use
