"""Invariants of failsafe mode: a leader that leads on without the store does so by every member's promise."""

from tests.sim import modes
from tests.sim.checks.invariant import HELD, Invariant, Seen
from tests.sim.host_clock import TOLERATED
from tests.sim.modes import Mode
from tests.sim.record import (
    ActBegan,
    FailsafeExtended,
    FailsafeSet,
    KeyRequested,
    KeySet,
    Promised,
    Record,
    Resigned,
    Resumed,
    WritesBegan,
)
from tests.sim.record_agents import HostLost, OpenedByHand


def members_agreed(record: Record) -> Seen:
    """Who leads on without the store does so for no longer than every member has promised that might take the key.

    It cannot know that the store has been emptied meanwhile, so the list from before counts until there is a new one.
    """
    promised: dict[str, float] = {}
    listed = before_emptying = frozenset[str]()
    for event in record.events:
        match event:
            case FailsafeSet(named=listed) if listed:
                before_emptying = frozenset()
            case ActBegan(kind=modes.EMPTY_AT_ONCE):
                before_emptying = listed
            case Promised(member=member, until=until):
                promised[member] = max(until, promised.get(member, 0.0))
            case Resigned():
                promised.clear()
            case FailsafeExtended(at=at, member=member, until=until):
                named = event.named or before_emptying
                if member not in named:
                    yield f"at {at:.3f} {member} leads on, and is not in /failsafe"
                for other in sorted(named - {member}):
                    if promised.get(other, 0.0) < until - TOLERATED:
                        yield f"at {at:.3f} {member} leads on until {until:.3f} without a promise of {other}"
                yield HELD
            case _:
                pass


def promises_kept(record: Record) -> Seen:
    """A member neither requests the leader lock nor is promoted before its promise ends, unless that leader resigns.

    Only a member that has lost its own power since cannot know the promise. It may request the lock sooner, but not while
    the leader that it promised still leads.

    A ping may arrive after its sender has resigned. That promise binds only if the sender leads again.
    """
    resigned: set[str] = set()
    standing: list[Promised] = []
    forgotten: list[Promised] = []
    for event in record.events:
        match event:
            case Promised():
                standing.append(event)
            case Resigned(at=at, member=member, writable=writable):
                yield f"at {at:.3f} {member} resigns while its server accepts writes" if writable else HELD
                standing = [promise for promise in standing if promise.to != member]
                resigned.add(member)
            case KeySet(holder=member) | FailsafeExtended(member=member):
                resigned.discard(member)
            case HostLost(member=member):
                forgotten += [promise for promise in standing if promise.member == member]
            case KeyRequested(at=at, member=member) | WritesBegan(at=at, member=member, how="promoted"):
                own = [promise for promise in standing if promise.member == member and promise.to not in resigned]
                for promise in own:
                    void = isinstance(event, KeyRequested) and promise in forgotten and promise.to not in event.leading
                    if void or at >= promise.until - TOLERATED:
                        standing.remove(promise)
                        yield HELD
                    else:
                        yield f"at {at:.3f} {member} runs for leader in spite of a promise until {promise.until:.3f}"
            case _:
                pass


def only_last_leader_resumes(record: Record) -> Seen:
    """A member resumes only if it has not resigned, and no other has requested the leader lock, since it last held that.

    No listed member has a commit that it lacks. As of every leader, `members_agreed` demands the promises of all members in
    the true `/failsafe`, and `synchrony` that its names enforce the true `/sync`.

    No agent can know of a server that a person has just promoted. data-safety.md names the commits that it makes.
    """
    holder = None
    last_leader = None
    unnoticed_until: dict[str, float] = {}
    for event in record.events:
        match event:
            case KeySet(holder=holder):
                last_leader = holder or last_leader
            case KeyRequested(member=member) if holder is None and member != last_leader:
                last_leader = None
            case Resigned():
                last_leader = None
            case OpenedByHand(member=member, noticed_at=noticed_at):
                unnoticed_until[member] = noticed_at
            case Resumed(at=at, member=member, ahead=ahead):
                resumes = f"at {at:.3f} {member} resumes"
                yield HELD if member == last_leader else f"{resumes}, although another member may have led since"
                known_ahead = (other for other in ahead if at > unnoticed_until.get(other, 0.0))
                yield from (f"{resumes} without commits that {other} has" for other in known_ahead)
            case _:
                pass


RESUMES = "only the last leader resumes"
FAILSAFE = frozenset({Mode.FAILSAFE})
INVARIANTS = (
    Invariant("failsafe by every member's promise", members_agreed, modes=FAILSAFE),
    Invariant("failsafe promises kept", promises_kept, modes=FAILSAFE),
    Invariant(RESUMES, only_last_leader_resumes, modes=FAILSAFE),
)
