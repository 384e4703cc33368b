"""What scripts are told, from one cycle to the next."""

from dataclasses import replace

from pgctl.ha.reporting import callbacks
from pgctl.ha.reporting.callbacks import Notified
from pgctl.ha.types.effects import RunCallback
from tests.scenarios import reader

STANDBY_LEADER = """
host a
cluster remote 10.9.9.9 slot dc2
member a standby_leader timeline 3 lsn 0/5000060
leader a leased
server standby lsn 0/5000060
lease 27
"""


def test_a_standby_leader_is_told_as_a_change_of_role_after_its_start():
    view = reader.read(STANDBY_LEADER.strip().split("\n"))
    view = replace(view, memory=view.memory.put(Notified()))
    told = []
    for _ in range(3):
        first = callbacks.on_agent_start(view, "standby_leader")
        called, memory = callbacks.changes(view, view.memory, first)
        view, told = replace(view, memory=memory), [*told, *first, *called]
    assert told == [RunCallback("on_start", "standby_leader"), RunCallback("on_role_change", "standby_leader")]
