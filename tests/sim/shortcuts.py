"""Halves the CPU time of a history without changing it. `test_simulator` compares histories with and without."""

import copy
import dataclasses
import gc
import inspect
import json
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import lru_cache
from operator import attrgetter
from unittest.mock import patch

import pgctl.agent.wiring  # noqa: F401 - so that all modules of the agent are loaded below
from pgctl.dcs import keys
from pgctl.model.documents import cluster_documents
from pgctl.model.event_history import events
from pgctl.model.members import member
from pgctl.model.settings import settings_document
from pgctl.model.stored import sync


@lru_cache(100)
def _layout(kind: type) -> tuple[attrgetter, dict[str, int]] | None:
    """How to read all fields of a dataclass, and the place of each among its arguments."""
    fields = dataclasses.fields(kind)
    if len(fields) < 2 or any(each.kw_only or not each.init for each in fields):
        return None
    return attrgetter(*(each.name for each in fields)), {each.name: place for place, each in enumerate(fields)}


def _replace(value, /, **changes):
    """As `dataclasses.replace`, without its loop over all fields."""
    layout = _layout(type(value))
    if layout is None:
        return dataclasses.replace(value, **changes)
    arguments = list(layout[0](value))
    for name, changed in changes.items():
        arguments[layout[1][name]] = changed
    return type(value)(*arguments)


_FASTER = {
    id(dataclasses.replace): _replace,
    id(member.slot_name): lru_cache(100)(member.slot_name),
    id(sync.truncated_name): lru_cache(100)(sync.truncated_name),
}
_taken = lru_cache(2000)(lambda text, take=settings_document._read_values: take(json.loads(text)))


def _read_settings(document):
    """As `settings_document._read_values`. It returns copies, so that a caller cannot change the cached result."""
    reading = _taken(json.dumps(document, default=dict))
    return reading._make(map(copy.copy, reading))


_CACHED = (
    *(
        (module, name, _FASTER[id(value)])
        for path, module in tuple(sys.modules.items())
        if path.startswith(("pgctl.ha.", "pgctl.agent.", "pgctl.model.", "tests.sim.postgres_model"))
        for name, value in vars(module).items()
        if id(value) in _FASTER
    ),
    (events, "read", lru_cache(500)(events.read)),
    (keys, "member_name", lru_cache(200)(keys.member_name)),
    (settings_document, "_read_values", _read_settings),
    *(
        (cluster_documents, name, lru_cache(2000)(reader))
        for name, reader in inspect.getmembers(cluster_documents, inspect.isfunction)
        if name.startswith(("read_", "is_")) and name not in ("read_config", "read_promotion")  # they handle dictionaries
    ),
)


@contextmanager
def taken() -> Iterator[None]:
    """Each document in the DCS is parsed once, and garbage (5 MB a history) is collected afterwards."""
    with ExitStack() as stack:
        for module, name, cached in _CACHED:
            stack.enter_context(patch.object(module, name, cached))
        gc.disable()
        stack.callback(gc.enable)
        yield
