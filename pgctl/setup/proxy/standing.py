"""How far this host is with the cluster's choice of proxies. Its agent and its follower both judge that here."""

import os
from collections.abc import Sequence
from typing import NamedTuple

from pgctl.config.layout import Layout
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.primitives.errors import PgctlError
from pgctl.setup import host
from pgctl.setup.proxy.places import BEHAVIOURS, DIRECTORY
from pgctl.setup.steps import File

_APPLIED = f"{DIRECTORY}/.applied"


class Standing(NamedTuple):
    """A member's answer about one value of the setting `proxy`."""

    error: str = ""
    """Why its host cannot run these proxies."""
    hint: str = ""
    abstains: str = ""
    """Why it does not follow the setting at all, after its name in a sentence."""
    applied: bool = False
    behaviours: tuple[str, ...] = ()
    """The names of the `behaviours` with which its proxies run."""
    holds_address: bool = False
    """Whether its host has the virtual address at this moment."""


def removed_file(layout: Layout) -> str:
    """An empty file that `pgctl proxy remove` leaves, for as long as the other hosts have proxies."""
    return f"{layout.directory}/proxies.removed"


def is_removed(layout: Layout) -> bool:
    return os.path.exists(removed_file(layout))


def has_follower() -> bool:
    """Whether pgctl-proxy.service is enabled, which makes the directory and removes it."""
    return os.path.isdir(DIRECTORY)


def applied_file(proxy: Proxy) -> File:
    """Root writes it when all programs run with this setting."""
    return File(_APPLIED, f"{proxy._replace(hosts=dict(proxy.hosts))}\n", 0o644)


def is_applied(proxy: Proxy) -> bool:
    try:
        return host.text_of(_APPLIED) == applied_file(proxy).text if proxy.hosts else not has_follower()
    except PgctlError:
        return False


def behaviours_file(names: Sequence[str]) -> File:
    """Returns the file that root writes beside `applied_file`, whose text the agents of earlier releases compare."""
    return File(BEHAVIOURS, "".join(f"{name}\n" for name in names), 0o644)


def read_behaviours() -> tuple[str, ...]:
    """Returns the behaviours that are known to be in effect. Raises PgctlError."""
    return tuple((host.text_of(BEHAVIOURS) or "").split())
