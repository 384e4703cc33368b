"""The threads of a pool are kept for its callers, and taken by no other."""

import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial, wraps
from itertools import count

import pytest

from pgctl.primitives.threads import Call, Pool
from tests.unit.agent.fakes import PATIENCE, eventually, no_thread


def result(work):
    call = Call(work, "test")
    assert call.ended.wait(PATIENCE)
    return call.result()


def in_a_new_thread(work):
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(work).result()


def with_new_helpers(test):
    """Runs a test in a thread that has reserved a pool."""

    def run(**fixtures):
        with closing(Pool(spare=8)) as pool:
            pool.reserve()
            test(**fixtures)

    return wraps(test)(lambda **fixtures: in_a_new_thread(partial(run, **fixtures)))


@with_new_helpers
def test_later_calls_need_no_new_thread_also_within_a_call_and_after_an_error(monkeypatch):
    def nested():
        return result(lambda: result(threading.current_thread))

    first = nested()
    monkeypatch.setattr(threading.Thread, "start", no_thread)
    with pytest.raises(ZeroDivisionError):
        result(lambda: 1 / 0)
    assert all(nested() is first for _ in range(50))


def test_no_other_caller_takes_a_thread_of_a_pool_and_it_ends_with_that():
    with closing(Pool(spare=1)) as pool:
        reserved = in_a_new_thread(lambda: pool.reserve() or result(threading.current_thread))
        assert result(threading.current_thread) is not reserved and reserved.is_alive()
    reserved.join(PATIENCE)
    assert not reserved.is_alive()


@with_new_helpers
def test_calls_that_hang_delay_no_other_and_few_of_their_helpers_are_kept():
    released = threading.Event()
    calls = [Call(lambda: released.wait() and threading.current_thread(), "test") for _ in range(20)]
    other = result(threading.current_thread)
    released.set()
    assert all(each.ended.wait(PATIENCE) for each in calls) and result(lambda: 5) == 5
    assert eventually(lambda: other.is_alive() + sum(each.result().is_alive() for each in calls) == 8)


@with_new_helpers
def test_a_wait_that_is_interrupted_at_any_line_does_not_keep_the_call_from_ending():
    for number in count():
        released = threading.Event()
        call = Call(released.wait, "test")
        steps = count()

        def interrupt(_frame, _event, _argument, steps=steps, number=number):
            if next(steps) == number:
                raise KeyboardInterrupt
            return interrupt

        former = sys.gettrace()
        try:
            sys.settrace(interrupt)
            call.ended.wait(0.001)
            break
        except KeyboardInterrupt:
            pass
        finally:
            sys.settrace(former)
            released.set()
        assert eventually(call.ended.is_set) and call.ended.wait(), f"after an interrupt at step {number}"
    assert number > 3
