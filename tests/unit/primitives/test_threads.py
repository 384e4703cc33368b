"""Helper threads: kept for their caller, taken by no other, and ended with it."""

import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial, wraps

import pytest

from pgctl.primitives.threads import Call
from tests.unit.agent.fakes import PATIENCE, eventually, no_thread


def result(work):
    call = Call(work, "test")
    assert call.ended.wait(PATIENCE)
    return call.result()


def in_a_new_thread(work):
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(work).result()


def with_new_helpers(test):
    """Runs a test in a thread of its own. The main thread's helpers may still be busy with the calls of earlier tests."""
    return wraps(test)(lambda *given, **fixtures: in_a_new_thread(partial(test, *given, **fixtures)))


@with_new_helpers
def test_later_calls_need_no_new_thread_also_within_a_call_and_after_an_error(monkeypatch):
    def nested():
        return result(lambda: result(threading.current_thread))

    first = nested()
    monkeypatch.setattr(threading.Thread, "start", no_thread)
    with pytest.raises(ZeroDivisionError):
        result(lambda: 1 / 0)
    assert all(nested() is first for _ in range(50))


def test_no_other_caller_takes_a_helper_and_it_ends_with_its_own():
    own, other = result(threading.current_thread), in_a_new_thread(lambda: result(threading.current_thread))
    other.join(PATIENCE)
    assert other is not own and own.is_alive() and not other.is_alive()


@with_new_helpers
def test_calls_that_hang_delay_no_other_and_few_of_their_helpers_are_kept():
    released = threading.Event()
    calls = [Call(lambda: released.wait() and threading.current_thread(), "test") for _ in range(20)]
    assert result(lambda: 5) == 5
    released.set()
    assert all(each.ended.wait(PATIENCE) for each in calls) and result(lambda: 5) == 5
    assert eventually(lambda: sum(each.result().is_alive() for each in calls) == 8)
