"""Sweeps the changes of roles in a pair of clusters: `python -m tests.sim.sweep_pairs [NAME...] [--jobs N]`.

It plays one history of `two_sites` for each step of a protocol and each disturbance, as `sweep` does for one cluster.
East is the primary cluster at first. A history is called PROTOCOL/STEP/DISTURBANCE/PLACE, where the place is a member or a
site. Each NAME chooses the histories that have all its parts. If that leaves one history, its story is told.

The invariants are those of `two_sites_checks`. Besides, a pause or a full DCS must leave one cluster that accepts writes.
"""

import sys
from collections.abc import Sequence
from functools import cache, partial
from typing import NamedTuple

from pgctl.ha.types import effects
from pgctl.model.settings import pair_setting
from tests.sim import sweep, two_sites
from tests.sim.two_sites import Act, Plan

_INSTANT = 1e-6
_ONE_REQUEST = 0.015
_LONG = 30.0
"""A pause and a full DCS last so many seconds, which is longer than any wait of a protocol."""
_SITES = ("east", "west")
_STEPS_WITHIN = 8.0
"""The steps are what the agents do within so many seconds after the command."""


class Protocol(NamedTuple):
    """The last act of the plan is the command. `is_in_contact` says that the sites reach each other."""

    plan: Plan
    is_in_contact: bool = True


PROTOCOLS = {
    "site-switch": Protocol(Plan((Act(0, "switch"),), sizes=(2, 2))),
    "site-promotion": Protocol(Plan((Act(0, "promote", "west"),), sizes=(2, 1))),
    "site-in-recovery": Protocol(Plan((Act(0, "recover slowly"), Act(2, "promote", "west")))),
    "site-loss": Protocol(
        Plan((Act(0, "power cut", lasts=45), Act(7, "promote", "west")), sizes=(1, 2), repository=True), is_in_contact=False
    ),
}
OF_THE_ACTOR = {
    "restart": ("kill agent", 1.0),
    "frozen-agent": ("freeze agent", 15.0),
    "power-cut": ("lose host", 3.0),
    "crash": ("crash server", 0.0),
}
OF_THE_SENDER = {"late-write": ("delay requests", _ONE_REQUEST), "lost-answer": ("lose all replies", _ONE_REQUEST)}
OF_EACH_SITE = {
    "pause": ("pause", _LONG),
    "read-only-dcs": ("fill DCS", _LONG),
    "emptied-dcs": ("empty DCS", 0.0),
    "restored-dcs": ("restore DCS", 0.0),
    "blackout": ("power cut", 3.0),
}
OF_BOTH_SITES = {"cut-link": ("cut link", 20.0)}
DISTURBANCES = OF_THE_ACTOR | OF_THE_SENDER | OF_EACH_SITE | OF_BOTH_SITES
"""Each is the kind of an act, and the seconds that it lasts."""


class Step(NamedTuple):
    """`after` counts from the command."""

    after: float
    member: str
    what: str
    is_sent: bool


class History(NamedTuple):
    protocol: str
    step: int
    disturbance: str
    place: str

    def __str__(self) -> str:
        return "/".join(map(str, self))


@cache
def steps(protocol: str) -> tuple[Step, ...]:
    """Returns the requests of an undisturbed run that are not routine, in the order of time."""
    found: dict[float, Step] = {}

    def script(history):
        requests = history.world.record.requests = []
        history.begin()
        history.play(*PROTOCOLS[protocol].plan.acts)
        began = history.world.now
        history.wait(_STEPS_WITHIN)
        latest = {}
        for at, member, request, _ in requests:
            what = _describe(request)
            if at > began and _may_be_step(request) and latest.get((member, type(request))) != what:
                found.setdefault(at, Step(at - began, member, what, sweep._is_sent(request)))
            latest[member, type(request)] = what

    two_sites.run(sweep.SEED, PROTOCOLS[protocol].plan, script)
    return tuple(found.values())


def _may_be_step(request) -> bool:
    """The files of one member are left to the sweep of one cluster."""
    return sweep._may_be_step(request) and not isinstance(request, effects.KeepLeaderRecord | effects.WriteConf)


def _describe(request) -> str:
    if isinstance(request, effects.WriteConfig):
        pair = pair_setting.read(request.document["pair"])
        return f"WriteConfig term {pair.term.number} {pair.step}"
    return sweep._describe(request)


def histories(names: Sequence[str] = ()) -> list[History]:
    """Returns all histories, or those that one of the names chooses."""
    wanted = [set(name.split("/")) for name in names] or [set()]
    found = []
    for protocol in (name for name in PROTOCOLS if any(parts & PROTOCOLS.keys() <= {name} for parts in wanted)):
        for number, step in enumerate(steps(protocol), 1):
            found += (History(protocol, number, name, step.member) for name in OF_THE_ACTOR)
            found += (History(protocol, number, name, step.member) for name in OF_THE_SENDER if step.is_sent)
            found += (History(protocol, number, name, site) for name in OF_EACH_SITE for site in _SITES)
            found += (History(protocol, number, name, "east") for name in OF_BOTH_SITES)
    return [history for history in found if any(parts <= set(map(str, history)) for parts in wanted)]


def step_of(history: History) -> Step:
    return steps(history.protocol)[history.step - 1]


def play(name: History) -> two_sites.Outcome:
    protocol = PROTOCOLS[name.protocol]
    kind, lasts = DISTURBANCES[name.disturbance]
    site = next(site for site in _SITES if site[0] == name.place[0])
    disturbance = Act(0, kind, site, lasts, member=0 if name.place == site else int(name.place[1:]))
    strikes_after = step_of(name).after - _INSTANT

    def script(history):
        history.begin()
        history.checks.must_stop_first = protocol.is_in_contact and kind != "cut link"
        history.play(*protocol.plan.acts)
        history.world.at(strikes_after, partial(history.strike, disturbance))
        history.wait(strikes_after + 1)
        if lasts == _LONG:
            _expect_writes(history, getattr(history, site), kind)
        history.wait(max(0.0, history.checks.faults_until - history.world.now))
        history.expect("the pair does not settle", history.is_settled, steady=3)

    return two_sites.run(sweep.SEED, protocol.plan, script)


def _expect_writes(history, disturbed_site, kind) -> None:
    """Only a cluster that has been given the primary role may be kept from it, by a DCS that cannot store its promotion."""
    history.wait(_LONG - 5)
    has_role = history.west.is_primary or not history.east.is_primary
    has_role_in_vain = kind == "fill DCS" and disturbed_site is history.west and has_role
    if not any(site.writes for site in history.sites) and not has_role_in_vain:
        history.checks.violated("no cluster accepts writes", f"beside {kind} at {disturbed_site.name}")


def _result(history: History) -> tuple[str, list[str]]:
    if violations := play(history).violations:
        step = step_of(history)
        return "wrong", [f"{history} (before {step.member}: {step.what}): {violations}"]
    return "right", []


def main() -> int:
    """The exit code is 1 if an invariant was violated."""
    parser = sweep.command_line(__doc__, (*PROTOCOLS, *DISTURBANCES))
    options = parser.parse_args()
    chosen = histories(options.names)[:: options.every]
    if not chosen:
        parser.error("no history has such a name")
    if options.steps:
        for name, step in {f"{each.protocol}/{each.step}": step_of(each) for each in chosen}.items():
            sys.stdout.write(f"{name:20} {step.after:7.3f}  {step.member}: {step.what}\n")
        return 0
    if len(chosen) == 1:
        outcome = play(chosen[0])
        sys.stdout.writelines(f"{line}\n" for line in outcome.story)
        return 1 if outcome.violations else 0
    return sweep.play_all(chosen, _result, options.jobs, options.results)


if __name__ == "__main__":
    raise SystemExit(main())
