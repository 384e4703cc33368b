"""Defines what a command announces before it changes anything, and when a "yes" to that no longer holds. Pure.

The dry run, the question and the warnings of --force all print one `Announcement`. After the answer the command makes a
new one, and `objections` compares the two. Only their premises and costs are compared, never their sentences, so a change
that does not matter causes no second question.
"""

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

from pgctl.model.event_history.events import Event, EventKind
from pgctl.model.stored.cluster import Cluster

NO_WAIT = "Writes will not pause."
NO_LOSS = "No data will be lost."
_LEADER_PREMISE = "the leader of {}"
_HARMLESS_PAUSE_S = 5.0
"""An expected write downtime may grow by so many seconds without a second question."""


class WritesWait(NamedTuple):
    """The expected write downtime, as whole sentences in `text`, and as seconds in `last` if there is an estimate."""

    text: str
    last: float | None = None


class Cost(NamedTuple):
    """Something to which the user must have consented: a loss of data or of work, or an effect on one member."""

    what: str
    """A phrase without figures that names it, such as "the loss of the WAL that db2 lacks"."""
    amount: float = 0.0
    margin: float = 0.0
    """By how much the amount may grow without a second question."""


class Announcement(NamedTuple):
    """What `action` will do to whom, what it costs, and the premises on which that rests."""

    action: str
    steps: tuple[str, ...] = ()
    writes: WritesWait = WritesWait("")
    loss: str = ""
    """Whole sentences on what can be lost."""
    problems: tuple[str, ...] = ()
    """Each of these would make the command exit with 1."""
    is_partial: bool = False
    """The `problems` concern only some members, and the command changes the others all the same."""
    question: str = ""
    warnings: tuple[str, ...] = ()
    """These are printed even if nobody is asked."""
    premises: Mapping[str, str] = MappingProxyType({})
    """The facts on which the announcement rests, such as {"the leader": "db1"}."""
    costs: tuple[Cost, ...] = ()
    keeps_commits: bool = False
    """It promises that no commit is lost. The command's ending checks that."""
    changes: tuple[str, ...] = ()
    """The titles of the changes that the command will request, in order. Its ending names those that it did not begin."""
    if_unfinished: str = ""
    """Whole sentences on how to finish or undo the command if it ends halfway."""
    cluster: Cluster | None = None
    """The reading from which it was made, if it is about one cluster."""

    @property
    def lines(self) -> tuple[str, ...]:
        """The steps and their costs, for people."""
        return tuple(line for line in (*self.steps, self.writes.text, self.loss) if line)

    def leader_of(self, scope: str) -> str | None:
        """Returns the leader on which it rests, which is "" for the lack of one. Returns None if any leader will do."""
        return self.premises.get(_LEADER_PREMISE.format(scope))


def leader_premise(cluster: Cluster) -> dict[str, str]:
    """Returns the premise that the cluster keeps its present leader, or stays without one."""
    return {_LEADER_PREMISE.format(cluster.scope): cluster.leader_name or ""}


def objections(accepted: Announcement, latest: Announcement) -> list[str]:
    """Returns a clause for each way in which `latest` goes beyond what the user has accepted."""
    clauses = []
    for subject in {**accepted.premises, **latest.premises}:
        former = accepted.premises.get(subject) or "none"
        present = latest.premises.get(subject) or "none"
        if present != former:
            clauses.append(f"{subject} has changed from {former} to {present}")
    accepted_costs = {cost.what: cost for cost in accepted.costs}
    for cost in latest.costs:
        accepted_cost = accepted_costs.get(cost.what)
        if accepted_cost is None:
            clauses.append(f"the command would now also mean {cost.what}")
        elif cost.amount > accepted_cost.amount + accepted_cost.margin:
            clauses.append(f"{cost.what} has grown")
    if _pauses_writes_longer(accepted.writes, latest.writes):
        clauses.append("writes would pause for longer")
    if accepted.keeps_commits and not latest.keeps_commits:
        clauses.append("commits could now be lost")
    return clauses


def _pauses_writes_longer(accepted: WritesWait, latest: WritesWait) -> bool:
    if accepted.text == NO_WAIT:
        return latest.text != NO_WAIT
    return (latest.last or 0.0) > (accepted.last or 0.0) + _HARMLESS_PAUSE_S


def unannounced_failover(announcement: Announcement, latest: Cluster) -> Event | None:
    """Returns a failover since the announcement that may have lost commits, if it promised that none would be."""
    if not announcement.keeps_commits or announcement.cluster is None:
        return None
    return lossy_failover(announcement.cluster, latest)


def lossy_failover(before: Cluster, latest: Cluster) -> Event | None:
    """Returns a failover between the two readings that may have lost commits."""
    for event in latest.events_since(before):
        has_all_commits = event.synchronous or event.standby_cluster or (event.lost is not None and event.lost.commits == 0)
        if event.what == EventKind.FAILOVER and not event.failed and not has_all_commits:
            return event
    return None


def document(scope: str, announcement: Announcement) -> dict[str, object]:
    """Returns the announcement as a document for JSON or YAML output."""
    return {
        "cluster": scope,
        "action": announcement.action,
        "result": "not possible as asked" if announcement.problems else "possible",
        "steps": [step.strip() for step in announcement.steps],
        "writes_wait": announcement.writes.text,
        "writes_wait_s": announcement.writes.last,
        "could_be_lost": announcement.loss,
        "problems": list(announcement.problems),
    }
