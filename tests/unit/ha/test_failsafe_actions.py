"""What a leader without the store and its followers keep in order meanwhile: slots, by positions that were told."""

from dataclasses import replace

from pgctl.ha import decide
from pgctl.ha.cycle import cycle
from pgctl.ha.lease import failsafe
from pgctl.ha.rules.tables import CORE
from pgctl.ha.types.effects import (
    APPLIED,
    ExtendLease,
    FailsafeAnswers,
    ReadCluster,
    ReadPromise,
    ReadServer,
    SetSlots,
    Unreadable,
)
from pgctl.ha.types.view import Lease, View
from pgctl.model.server.server_config import SlotPlan
from pgctl.model.settings.settings_table import Settings
from pgctl.model.stored.failsafe import Ping, Promise
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Instant
from tests.scenarios import reader


def cut(lines: str) -> View:
    """The view of these lines, as it is when the store can no longer be read."""
    view = reader.read(lines.strip().split("\n"))
    assert view.cluster is not None
    settings = Settings(failsafe_mode=True)
    memory = view.memory._replace(cluster=view.cluster, settings=settings)
    return replace(view, cluster=None, dcs_problem="no answer", memory=memory)


def changes(view: View) -> list[SlotPlan]:
    return [effect.plan for effect in decide.decide(view, CORE).effects if isinstance(effect, SetSlots)]


FOLLOWER = """
host b
cluster failsafe a,b,c
leader a
member a primary
member b
member c
server standby lsn 0/5000060 streaming
slot a at 0/5000000
slot c at 0/5000000
"""


def test_a_standby_s_slots_for_others_follow_what_the_leader_told() -> None:
    view = cut(FOLLOWER)
    ping = Ping("a", "postgres://a", "http://a", {"c": 0x5000040})
    promised = replace(view, promise=Promise(Instant(view.now + 20), ping))
    assert decide.decide(promised, CORE).rule == "cut.60"
    assert changes(promised) == [SlotPlan(advance=(("c", Lsn(0x5000040)),))]
    assert changes(view) == []


def test_a_standby_uses_the_positions_that_arrived_while_its_read_of_the_dcs_hung() -> None:
    view = cut(FOLLOWER)
    earlier = Promise(Instant(view.now + 20), Ping("a", "postgres://a", "http://a", {"c": 0x5000020}))
    later = Promise(Instant(view.now + 23), Ping("a", "postgres://a", "http://a", {"c": 0x5000040}))
    answers = {ReadCluster: Unreadable("timed out"), ReadServer: view.server, ReadPromise: later}
    steps = cycle(replace(view, promise=earlier), CORE)
    request = next(steps)
    while not isinstance(request, SetSlots):
        request = steps.send(answers.get(type(request), APPLIED))
    assert request.plan == SlotPlan(advance=(("c", Lsn(0x5000040)),))


def test_the_leader_s_slots_follow_what_the_members_answered() -> None:
    view = cut("""
host a
cluster failsafe a,b,c
leader a leased
member a primary
member b
member c replicatefrom b
server primary lsn 0/5000060 sends b
slot b at 0/5000060 active
slot c at 0/5000000 xmin
slot gone at 0/5000000
""")
    heard = FailsafeAnswers(Instant(view.now - 0.1), (("b", Lsn(0x5000060)), ("c", Lsn(0x5000050))))
    led = replace(view, failsafe_answers=heard, lease=Lease(True, Instant(view.now + 15)))
    effects = decide.decide(led, CORE).effects
    assert effects[0] == ExtendLease(Instant(heard.sent + 30))
    assert changes(led) == [SlotPlan(advance=(("c", Lsn(0x5000050)),))], "and none is dropped without the store"


def test_members_that_have_promised_are_asked_in_every_cycle() -> None:
    view = cut("host a\nleader a leased\nmember a primary\nserver primary lsn 0/5000060")
    view = replace(view, memory=view.memory._replace(settings=Settings(failsafe_mode=True, ttl=30, loop_wait=2)))

    def due(left: float, *, promised: bool) -> bool:
        return failsafe.is_time_to_ask(replace(view, lease=Lease(True, Instant(view.now + left), failsafe=promised)), left)

    assert due(29, promised=True) and not due(0, promised=True)
    assert due(19, promised=False) and not due(27, promised=False)


def test_a_lowered_ttl_shortens_promises_before_the_write_of_status_is_answered() -> None:
    view = reader.read(["host a", "cluster ttl 30 failsafe a,b", "leader a leased", "server primary lsn 0/5000060"])
    view = replace(view, cluster=view.cluster._replace(status=view.cluster.status._replace(failsafe_ttl=90.0)))
    assert failsafe.promise_ttl(replace(view, memory=view.memory.put(failsafe.observe(view)))) == 30
