"""Tells whether this host's proxies run as the setting `proxy` says, from the small files that record it.

The agent reads these files. Most are written by the *follower*, the process of pgctl-proxy.service that configures the
proxies.
"""

import os
from collections.abc import Sequence
from typing import NamedTuple

from pgctl.config.layout import Layout
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.primitives.errors import PgctlError
from pgctl.setup.proxy.places import BEHAVIOURS, DIRECTORY
from pgctl.setup.system import host
from pgctl.setup.system.steps import File

_APPLIED = f"{DIRECTORY}/.applied"


class Standing(NamedTuple):
    """A member's answer to whether its host can run the proxies of a given setting, and whether it already does."""

    error: str = ""
    """Why its host cannot run these proxies."""
    hint: str = ""
    abstains: str = ""
    """Why the member ignores the setting, as words that follow its name, such as "had its proxies removed"."""
    applied: bool = False
    """Whether its proxies run with exactly this setting."""
    behaviours: tuple[str, ...] = ()
    """The names of the `behaviours` with which its proxies run."""
    holds_address: bool = False
    """Whether its host has the virtual address at this moment."""


def removed_file(layout: Layout) -> str:
    """Returns the path of the empty file by which `pgctl proxy remove` keeps the proxies off this host.

    The file stays for as long as the other hosts have proxies.
    """
    return f"{layout.directory}/proxies.removed"


def is_removed(layout: Layout) -> bool:
    return os.path.exists(removed_file(layout))


def has_follower() -> bool:
    """Returns whether pgctl-proxy.service is enabled. That service creates the proxies' directory, and removes it."""
    return os.path.isdir(DIRECTORY)


def applied_file(proxy: Proxy) -> File:
    """Returns the file that records the setting. Root writes it once all programs run with that setting."""
    return File(_APPLIED, f"{proxy._replace(hosts=dict(proxy.hosts))}\n", 0o644)


def is_applied(proxy: Proxy) -> bool:
    """Returns whether the proxies run with this setting. A setting without hosts is applied once they are removed."""
    if not proxy.hosts:
        return not has_follower()
    try:
        return host.text_of(_APPLIED) == applied_file(proxy).text
    except PgctlError:
        return False


def behaviours_file(names: Sequence[str]) -> File:
    """Returns the file that records the behaviours in effect.

    They are not part of `applied_file`, because an agent of the last release compares its whole text.
    """
    return File(BEHAVIOURS, "".join(f"{name}\n" for name in names), 0o644)


def read_behaviours() -> tuple[str, ...]:
    """Returns the behaviours that are known to be in effect. Raises PgctlError."""
    return tuple((host.text_of(BEHAVIOURS) or "").split())
