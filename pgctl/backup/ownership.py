"""Which cluster may write to a repository, and the records by which the repository knows its timeline. Pure.

Several clusters can have a repository's keys and the same data: both of a pair, a lost cluster and the one rebuilt from its
backups. The highest timeline does not show which of them serves the applications. So the repository has one *owner*, whose
primary adds a record to the archive for each of its timelines. The last record counts.

A record is a file whose name says everything, so one listing reads them all. Records are only added, because pgBackRest has
no lock across hosts. If two clusters add the same number at once, both read the same order afterwards. The one that is
entitled to succeed the other then adds a further record, and the other one stops.
"""

import re
from collections.abc import Iterable
from typing import NamedTuple

from pgctl.model.features.backups import RepositoryState
from pgctl.model.stored.cluster import Cluster

_NAME = r"pgctl-history\.(\d+)\.(\d+)\.(\d+)\.(\d+)\.([\w-]*)\.([\w-]+)\.([\w-]*)\.record"


class Record(NamedTuple):
    """`timeline` is the service's. No other one up to `highest`, which the archive had then, continues the service."""

    number: int
    timeline: int
    highest: int
    term: int
    pair: str
    """The id of the owner's pair, in which `term` counts; empty without a partner."""
    owner: str
    """A random id, which is new each time that a cluster becomes the owner, or an operator confirms it as the owner."""
    cluster: str

    @property
    def name(self) -> str:
        return f"pgctl-history.{'.'.join(map(str, self))}.record"


def parse_records(names: Iterable[str]) -> list[Record]:
    """Returns the records among these file names, the last one last."""
    matches = filter(None, (re.fullmatch(_NAME, name) for name in names))
    return sorted(Record(int(m[1]), int(m[2]), int(m[3]), int(m[4]), m[5], m[6], m[7]) for m in matches)


def draft_record(cluster: Cluster, timeline: int, highest: int) -> Record:
    """Returns the record of that cluster's primary, without a number and an owner."""
    pair = cluster.settings.pair
    term, pair_id = (pair.term.number, pair.id) if pair is not None else (0, "")
    return Record(0, timeline, max(timeline, highest), term, _for_name(pair_id), "", _for_name(cluster.scope))


def _for_name(text: str) -> str:
    return re.sub(r"[^A-Za-z0-9-]", "_", text)[:64]


def state_after_claim(state: RepositoryState, last: Record | None, own: Record, digest: str, new_id: str) -> RepositoryState:
    """Returns the state of a cluster whose primary has read the `last` record, by the keys with that digest.

    The state is stored before a record is added, so that the next primary finishes an interrupted change of the owner.
    """
    takes_over = state.take_over and digest == state.configuration  # and not the repository that it is moving from
    settled = state._replace(take_over=state.take_over and not takes_over, displaced_by="")
    if last is None:
        return settled._replace(owner=state.owner or new_id)
    if last.owner in (state.owner, state.former_owner) and not takes_over:
        return settled
    promoted_in_pair = own.pair != "" and own.pair == last.pair and own.term > last.term
    lost_its_dcs = not state.owner and not state.displaced_by and own.cluster == last.cluster
    if takes_over or promoted_in_pair or (lost_its_dcs and own.timeline >= last.timeline):
        return settled._replace(owner=new_id, former_owner=last.owner)
    return state._replace(displaced_by=describe(last))


def partner_term(found: Iterable[Record], own: Record) -> int:
    """Returns the highest term above its own in which the partner of that cluster has had a primary, or else 0."""
    of_partner = (each for each in found if own.pair and each.pair == own.pair and each.cluster != own.cluster)
    return max((each.term for each in of_partner if each.term > own.term), default=0)


def describe(record: Record) -> str:
    return f"{record.cluster} on timeline {record.timeline}"


def next_record(last: Record | None, own: Record) -> Record | None:
    """Returns what the owner has to add; None if the last record says the same."""
    number = last.number if last is not None else 0
    return None if own._replace(number=number) == last else own._replace(number=number + 1)
