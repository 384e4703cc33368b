"""An event that one thread waits for together with other files."""

import select
import threading

from pgctl.agent.shared.wakeup import Wakeup
from tests.unit.agent.fakes import PATIENCE


def is_set(wakeup: Wakeup, timeout: float = 0) -> bool:
    return bool(select.select([wakeup], [], [], timeout)[0])


def test_it_is_cleared_once_however_often_it_was_set() -> None:
    wakeup = Wakeup()
    assert not is_set(wakeup)
    for _ in range(1000):
        wakeup.set()
    assert is_set(wakeup)
    wakeup.clear()
    assert not is_set(wakeup)
    wakeup.clear()  # nothing to take: no wait, no error
    wakeup.close()


def test_it_wakes_another_thread() -> None:
    wakeup = Wakeup()
    setter = threading.Thread(target=wakeup.set)
    setter.start()
    assert is_set(wakeup, PATIENCE)
    setter.join()
    wakeup.close()
