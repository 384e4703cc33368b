"""The wait for a promotion, with processes that have only the titles of a server's."""

import os
import signal
import subprocess
from contextlib import contextmanager

from pgctl.model.server.server_state import Postmaster
from pgctl.postgresql.operations import promote


@contextmanager
def process(title):
    with subprocess.Popen([title], executable="cat", stdin=subprocess.PIPE) as child:
        yield child


def test_a_slot_sync_worker_that_holds_up_the_promotion_is_ended(instance, monkeypatch):
    with (
        process("postgres: main: slotsync worker ") as worker,
        process("postgres: main: slotsync worker [local] idle") as session_of_such_a_user,
    ):
        monkeypatch.setattr(promote.postmasters, "find", lambda _: Postmaster(os.getpid(), 0))
        monkeypatch.setattr(promote.controldata, "is_in_production", lambda _: worker.poll() is not None)
        promote._await_end_of_recovery(instance, [], instance.after(30), lambda: None)
    assert (worker.returncode, session_of_such_a_user.returncode) == (-signal.SIGTERM, 0)
