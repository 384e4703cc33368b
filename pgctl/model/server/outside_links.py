"""Describes the links of a copied cluster: subscriptions, scheduled jobs and all else that acts on other systems. Pure.

A copy has the connection strings and passwords of the original. Its subscription would take the original's slot on the
publisher, and the changes that it consumes there would never reach the original. Its scheduled jobs would run a second time.
"""

from collections.abc import Sequence
from typing import NamedTuple

NO_WORKERS = ("--max_worker_processes=0", "--max_logical_replication_workers=0")
"""With these arguments a server starts no subscription and no scheduler, as all of them are background workers."""


class Link(NamedTuple):
    """Something that acts on another system, such as a subscription, and the instruction that switches it on again."""

    name: str
    switch_on: str


class Links(NamedTuple):
    active: tuple[Link, ...] = ()
    """What pgctl switches off in a copy."""
    unknown: tuple[str, ...] = ()
    """What may reach other systems as well, each with the way to prevent that. pgctl leaves it as it is."""
    in_queries: tuple[Link, ...] = ()
    """What lets a query reach other systems, such as a foreign server. It can be switched off only on a primary."""


def report_on_copy(links: Links) -> list[str]:
    """Returns the lines about a new cluster in which the links were switched off."""
    switched_off = (*links.active, *links.in_queries)
    if not switched_off:
        return ["The copy has no subscription and no scheduled job to switch off.", *_lines_on_unknown_links(links)]
    lines = ["Switched off, so that the copy touches nothing outside itself:"]
    for link in switched_off:
        lines += [f"  - {link.name}", f"    to switch on: {link.switch_on}"]
    return [*lines, *_lines_on_unknown_links(links)]


def report_on_standby(links: Links, switch_on: str) -> list[str]:
    """Returns the lines about a member that stays at a recovery target. As a standby it starts none of the active links."""
    links = links._replace(unknown=(*(link.name for link in links.in_queries), *links.unknown))
    if not links.active:
        return _lines_on_unknown_links(links)
    heading = "Switched off on this member, so that it touches nothing outside itself:"
    return [
        heading,
        *_bullet_points([link.name for link in links.active]),
        f"    to switch on: {switch_on}",
        *_lines_on_unknown_links(links),
    ]


def _lines_on_unknown_links(links: Links) -> list[str]:
    heading = "Not switched off, as pgctl cannot know what they reach:"
    return [heading, *_bullet_points(links.unknown)] if links.unknown else []


def _bullet_points(items: Sequence[str]) -> list[str]:
    return [f"  - {item}" for item in items]
