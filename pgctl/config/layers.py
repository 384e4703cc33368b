"""Merges one layer of configuration over another. Pure."""

from collections.abc import Mapping
from typing import Any

from pgctl.config import table
from pgctl.model.values import merge

ADDRESSES = frozenset({"host", "hosts", "url", "proxy", "srv", "discovery_srv", "srv_domain"})
"""Options that each give a store's address."""


def lay_over(below: Mapping[str, Any], above: Mapping[str, Any]) -> dict[str, Any]:
    """Mappings merge, lists and scalars replace, null deletes. A store's address replaces all its address options."""
    kept = dict(below)
    for name in table.STORES:
        options, given = below.get(name), above.get(name)
        if isinstance(options, Mapping) and isinstance(given, Mapping) and not ADDRESSES.isdisjoint(given):
            kept[name] = {key: value for key, value in options.items() if key not in ADDRESSES}
    return merge.merge_patch(kept, above)[0]
