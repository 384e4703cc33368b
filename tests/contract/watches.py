"""A watch on a store, and the keys that it has reported."""

import threading
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager

from pgctl.dcs.store import ChangedKeys, Store
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.units import Seconds
from tests.contract.services import PATIENCE, wait_for

FOREVER = Seconds(3600)
"""A budget that no test outlasts."""


class Heard(list[ChangedKeys]):
    """The sets of keys that a watch has reported."""

    def wait(self, key: str) -> None:
        wait_for(lambda: any(key in keys for keys in self), what=f"a watch to report {key}")


@contextmanager
def watching(store: Store, since: Revision) -> Iterator[Heard]:
    """A watch in a thread. Its budget never ends, so what it reports it has been woken for, and only `close` ends it."""
    heard, ended = Heard(), Future[None]()

    def watch() -> None:
        try:
            ended.set_result(store.watch(since, heard.append, budget=FOREVER))
        except PgctlError as error:
            ended.set_exception(error)

    threading.Thread(target=watch, daemon=True).start()
    try:
        yield heard
    finally:
        store.close()
        ended.result(PATIENCE)
