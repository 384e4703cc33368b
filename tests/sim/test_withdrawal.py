"""An operator withdraws a request at any moment, and the agent's answer is true."""

from dataclasses import replace

import pytest

from tests.sim import swarm
from tests.sim.generators import LEADER, SYNCHRONOUS, Act
from tests.sim.history import run
from tests.sim.modes import BATCH
from tests.sim.orders import Operator
from tests.sim.record import WritesBegan
from tests.sim.shrink import shorter

pytestmark = pytest.mark.sim


def is_withdrawn(act, delay):
    """Plays a history in which a DELETE follows the request, and checks the answer against what became of the primary."""
    send = Operator._send

    def send_and_withdraw(self, node, method, path, body):
        self._world.at(delay, lambda: send(self, node, "DELETE", path, {}))
        return send(self, node, method, path, body)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Operator, "_send", send_and_withdraw)
        outcome = run(1, replace(swarm.AS_SET_UP, acts=(Act(5, BATCH, LEADER, 20, number=3.0), act), probes=False))
    assert not outcome.violations, shorter(outcome)
    (answer,) = (line for line in outcome.story if "answers DELETE" in line)
    was_undisturbed = sum(isinstance(event, WritesBegan) for event in outcome.record.events) == 1
    assert (": 200 " in answer) == was_undisturbed, answer
    return was_undisturbed


@pytest.mark.parametrize("act", [Act(8, "switchover", SYNCHRONOUS), Act(8, "restart", LEADER)], ids=lambda act: act.kind)
def test_the_answer_is_true_on_both_sides_of_the_point_of_no_return(act):
    in_time = 1.0
    too_late = 15.0
    assert is_withdrawn(act, in_time) and not is_withdrawn(act, too_late)
    while too_late - in_time > 0.01:
        delay = (in_time + too_late) / 2
        if is_withdrawn(act, delay):
            in_time = delay
        else:
            too_late = delay
