"""Halves the CPU time of a history without changing it. `test_simulator` compares histories with and without."""

import copy
import gc
import inspect
import json
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import lru_cache
from unittest.mock import patch

from pgctl.dcs import keys
from pgctl.model import events, settings
from pgctl.model.documents import cluster as cluster_documents

_taken = lru_cache(2000)(lambda text, take=settings._take: take(json.loads(text)))
_CACHED = (
    (events, "read", lru_cache(500)(events.read)),
    (keys, "member_name", lru_cache(200)(keys.member_name)),
    (settings, "_take", lambda document: tuple(map(copy.copy, _taken(json.dumps(document, default=dict))))),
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
