"""The lease in Consul against a stand-in for the agent, which answers as late as it is told to."""

from collections.abc import Callable

import pytest

from pgctl.dcs.client_errors import Refusal
from pgctl.dcs.consul.lease import NODE, ConsulLease
from pgctl.dcs.store import Applied, Rejected
from pgctl.model.stored.cluster import Revision
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Instant, Seconds
from tests.unit.dcs.manual_clock import ManualClock

TTL = Seconds(10)
SOON = Seconds(5)


class Agent:
    """Grants whatever it is asked for, `late` seconds after the question."""

    def __init__(self, clock: ManualClock) -> None:
        self.clock, self.late = clock, 0.0
        self.destroyed: list[str] = []
        self.meanwhile: Callable[[], object] | None = None
        self.made: dict[str, dict[str, object]] = {}
        self.refusal = ""
        """Of whatever has to do with another node than its own."""

    def register_node(self, name: str, *, end: Instant) -> None:
        if self.refusal:
            raise Refusal("Consul", self.refusal)

    def create_session(self, body: dict[str, object], *, end: Instant) -> str:
        if self.refusal and "node" in body:
            raise Refusal("Consul", self.refusal)
        self.made[f"session {len(self.made) + 1}"] = body
        return f"session {len(self.made)}"

    def prove_leader(self, session: str, *, end: Instant) -> None:
        """It leads."""

    def renew_session(self, session: str, *, end: Instant) -> None:
        meanwhile, self.meanwhile = self.meanwhile, None
        if meanwhile is not None:
            meanwhile()
        self.clock.time += self.late

    def destroy_session(self, session: str, *, end: Instant) -> None:
        self.destroyed.append(session)


def attached(lease, ttl=TTL):
    """The session that a key is put on now, for the whole ttl."""
    grants = []

    def write(grant, end):
        grants.append(grant)
        return Applied(Revision(1))

    lease.attach(write, ttl=ttl, is_leader_key=True, budget=SOON)
    return grants[-1]


@pytest.mark.parametrize(
    ("asked", "late", "kept"),
    [
        (9.0, 0.5, True),
        (9.0, 1.0, False),
        (9.9, 0.2, False),
        (30.0, 0.0, False),
    ],
)
def test_a_renewal_that_is_answered_after_the_last_belief_proves_nothing(asked: float, late: float, kept: bool) -> None:
    """Consul may have begun to end the session, and answers as if it had not."""
    clock = ManualClock()
    agent = Agent(clock)
    lease = ConsulLease(agent, clock, "a", ())
    first = attached(lease)
    clock.time += asked
    agent.late = late
    answer = lease.renew(TTL, SOON)
    if kept:
        assert answer == Applied(Revision(0), Instant(first.deadline + asked)) and not agent.destroyed
    else:
        assert isinstance(answer, Rejected) and agent.destroyed == [first.id.leader] and not lease.ids()
    assert (attached(lease).id == first.id) is kept


def test_a_slow_answer_does_not_end_a_session_that_another_thread_has_prolonged() -> None:
    clock = ManualClock()
    agent = Agent(clock)
    lease = ConsulLease(agent, clock, "a", ())
    first = attached(lease)
    clock.time += 9.0

    def other() -> None:
        clock.time += 0.5
        assert isinstance(lease.renew(TTL, SOON), Applied)
        agent.late = 1.0

    agent.meanwhile = other
    assert isinstance(lease.renew(TTL, SOON), Applied)
    assert lease.ids() == {first.id} and not agent.destroyed


def test_a_session_on_a_node_of_its_own_needs_no_lock_delay() -> None:
    clock = ManualClock()
    agent = Agent(clock)
    grant = attached(ConsulLease(agent, clock, "a", ()), Seconds(90))
    ((session, body),) = agent.made.items()
    assert set(grant.id) == {session} and grant.deadline == clock.now() + 90
    assert (body["node"], body["ttl"], body["lockdelay"]) == (NODE, "45.0s", "0.001s")


@pytest.mark.parametrize(
    ("checks", "refusal"), [(("alive",), ""), ((), "Permission denied"), ((), "Missing node registration")]
)
@pytest.mark.parametrize("ttl", [6.0, 30.0, 90.0])
def test_where_a_session_ends_with_the_agent_the_holder_believes_no_longer_than_the_lock_delay(
    checks: tuple[str, ...], refusal: str, ttl: float
) -> None:
    clock = ManualClock()
    agent = Agent(clock)
    agent.refusal = refusal
    lease = ConsulLease(agent, clock, "a", checks)
    grant = attached(lease, Seconds(ttl))
    leader, member = (agent.made[session] for session in grant.id)
    assert leader["lockdelay"] == f"{grant.deadline - clock.now()}s" and "node" not in leader
    assert grant.deadline - clock.now() == min(ttl, 60.0)
    assert member == {**leader, "lockdelay": "0.001s"}
    clock.time += 1
    assert lease.renew(Seconds(ttl), SOON) == Applied(Revision(0), Instant(grant.deadline + 1))


def test_a_refusal_that_has_nothing_to_do_with_the_node_ties_no_session_to_the_agent() -> None:
    clock = ManualClock()
    agent = Agent(clock)
    lease = ConsulLease(agent, clock, "a", ())
    agent.refusal = "RPC rate limit exceeded"
    with pytest.raises(StoreUnreachable):
        attached(lease)
    agent.refusal = ""
    attached(lease)
    assert [body["node"] for body in agent.made.values()] == [NODE]
