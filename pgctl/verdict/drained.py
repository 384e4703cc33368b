"""Says which findings are expected of a drained member, and when a drain itself needs a person. It does no I/O.

With `pgctl drain` an operator takes a member out of service until an announced time, usually for work on its host.
"""

from collections.abc import Iterator

from pgctl.model.stored import drains, membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import show_moment
from pgctl.verdict import availability
from pgctl.verdict.finding import Finding
from pgctl.verdict.reading import Reading

ABSENCE_CHECKS = frozenset({"standby", "agent", "agent-link", "vote", "proxy", "replay", "unfit"})
"""These checks have findings about a member while its host goes down, is down, or comes back."""
_RISK_OF_IGNORED_DRAIN = "It serves and may be promoted, while somebody may think that its host can go down."


def may_be_absent(reading: Reading) -> set[str]:
    """Returns the drained standbys whose announced time has not run out."""
    return availability.may_be_absent(reading.picture, reading.now.timestamp())


def is_expected(reading: Reading, check: str, finding: Finding) -> bool:
    """Returns whether a finding of that check only says what an operator has announced by a drain."""
    drained = may_be_absent(reading)
    if drained and check == "successor":  # this check reports that no standby could be promoted
        return _are_all_candidates_drained(reading.picture.cluster, drained)
    return check in ABSENCE_CHECKS and finding.member in drained


def _are_all_candidates_drained(cluster: Cluster, drained: set[str]) -> bool:
    """Returns whether these drains alone leave the cluster without a standby that may be promoted."""
    undrained = (member for member in membership.with_silent(cluster) if member.name not in (cluster.leader_name, *drained))
    if any(not member.tags.nofailover for member in undrained):
        return False
    # Every drained member shows the tag nofailover. `Drain.nofailover` says whether it had that tag before the drain too.
    return any(not cluster.drains[name].nofailover for name in drained)


def overdue_or_ignored_drains(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports the drains whose time has run out, and those of members that run Patroni, which ignores them."""
    now = reading.now.timestamp()
    for name, drain in cluster.drains.items():
        answer = reading.answer_by_name.get(name)
        if answer is not None and answer.answered and answer.patroni:
            problem = f"{name} is marked as drained, but runs Patroni, which ignores that"
            yield Finding(
                problem, f"it is {drain}", reading.command("undrain", name, "--no-wait"), name, risk=_RISK_OF_IGNORED_DRAIN
            )
        elif now >= drain.until or drain.is_misdated(now):
            how_long = "a wrong clock has put the end at" if drain.is_misdated(now) else "was due back at"
            is_back = answer is not None and answer.answered
            lacks_stream = is_back and reading.picture.members[name].lacks_stream  # `undrain` would wait for that
            condition = f"if {name} streams again, " if lacks_stream else ""
            options = () if is_back else ("--no-wait",)
            undrain = reading.command("undrain", name, *options)
            extend_drain = reading.command("drain", name, "--for", "1h")
            yield Finding(
                f"{name} is still drained, and {how_long} {show_moment(drains.moment(drain.until))}",
                f"it is {drain}",
                f"{condition}run `{undrain}`, or `{extend_drain}` if the work continues",
                name,
            )


def lines(reading: Reading) -> Iterator[tuple[str, str]]:
    """Yields the label and text of the line of `pgctl status` that names the drained members, if there are any."""
    if reading.known_cluster is not None and reading.known_cluster.drains:
        yield "Drain", "; ".join(f"{name} is {drain}" for name, drain in reading.known_cluster.drains.items())
