"""A standby is proven by what is on its disk: what it has only written is lost with its power."""

from dataclasses import replace

import pytest

from pgctl.ha.sync import evidence
from pgctl.model.wal.lsns import Lsn
from tests.scenarios import reader

SEEN = """
host a
sync on published a
member b lsn 0/5000060
leader a leased
server primary lsn 0/5000060
names '"b"'
walsender b lsn 0/5000060 sync
lease 27
"""
MARK = Lsn(0x5000060)


@pytest.mark.parametrize("synchronous_commit", ["on", "remote_write", "remote_apply"])
@pytest.mark.parametrize(("flushed", "proven"), [(MARK, {"b"}), (Lsn(MARK - 1), set()), (None, set())])
def test_a_standby_is_proven_once_it_has_flushed_the_mark(synchronous_commit, flushed, proven):
    view = reader.read(SEEN.strip().split("\n"))
    sender = replace(view.server.senders[0], write_lsn=MARK, flush_lsn=flushed)
    server = replace(view.server, senders=(sender,), synchronous_commit=synchronous_commit)
    view = replace(view, server=server, memory=view.memory.put(evidence.SyncEvidence()))
    for _ in range(3):
        view = replace(view, memory=view.memory.put(evidence.observe(view)))
    found = view.recall(evidence.SyncEvidence)
    assert (found.wal_mark, found.proven) == (MARK, proven)
