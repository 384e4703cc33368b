"""Decides which cluster may write to a repository, and reads the records that name the owner and its timeline. Pure.

Several clusters can have a repository's keys and the same data: both of a pair, a lost cluster and the one rebuilt from its
backups. The highest timeline does not show which of them serves the applications. So the repository has one *owner*, whose
primary adds a record to the archive for each of its timelines. The last record counts.

A record is a file whose name says everything, so one listing reads them all. Records are only added, because pgBackRest has
no lock across hosts. If two clusters add the same number at once, both read the same order afterwards. The one that is
entitled to succeed the other then adds a further record, and the other one stops.

A cluster that finds another owner, and may not succeed it, is *displaced*. The *term* of a pair grows with each promotion of
one of its two clusters.
"""

import re
from collections.abc import Iterable
from typing import NamedTuple

from pgctl.model.features.backups import RepositoryState
from pgctl.model.stored.cluster import Cluster

_RECORD_NAME = r"pgctl-history\.(\d+)\.(\d+)\.(\d+)\.(\d+)\.([\w-]*)\.([\w-]+)\.([\w-]*)\.record"
"""Matches a name such as `pgctl-history.4.7.7.0..3fa2c1d09b7e.prod.record`. The groups are the fields of `Record`."""


class Record(NamedTuple):
    """This is a file in the archive by which the owner says which timeline serves the applications."""

    number: int
    """Its position in the sequence of records."""
    timeline: int
    highest: int
    """The archive's highest timeline at that time. Up to this number, no other timeline continues `timeline`."""
    term: int
    pair: str
    """The id of the owner's pair, in which `term` counts; empty without a partner."""
    owner: str
    """A random id, which is new each time that a cluster becomes the owner, or an operator confirms it as the owner."""
    cluster: str
    """The name of the owner."""

    @property
    def name(self) -> str:
        return f"pgctl-history.{'.'.join(map(str, self))}.record"


def parse_records(names: Iterable[str]) -> list[Record]:
    """Returns the records among these file names, oldest first."""
    records = []
    for name in names:
        if match := re.fullmatch(_RECORD_NAME, name):
            number, timeline, highest, term, pair, owner, cluster = match.groups()
            records.append(Record(int(number), int(timeline), int(highest), int(term), pair, owner, cluster))
    return sorted(records)


def draft_record(cluster: Cluster, timeline: int, highest: int) -> Record:
    """Returns the record that the cluster's primary would add, still without a number and an owner."""
    pair = cluster.settings.pair
    return Record(
        number=0,
        timeline=timeline,
        highest=max(timeline, highest),
        term=pair.term.number if pair is not None else 0,
        pair=_safe_for_file_name(pair.id) if pair is not None else "",
        owner="",
        cluster=_safe_for_file_name(cluster.scope),
    )


def _safe_for_file_name(text: str) -> str:
    return re.sub(r"[^A-Za-z0-9-]", "_", text)[:64]


def state_after_claim(
    state: RepositoryState, last_record: Record | None, draft: Record, digest: str, new_id: str
) -> RepositoryState:
    """Decides whether this cluster is the owner, becomes it under `new_id`, or is displaced. Returns its new state.

    The primary has read `last_record` by the keys with that `digest`, and `draft` is the record that it would add. The state
    is stored before a record is added, so that the next primary finishes an interrupted change of the owner.
    """
    # A requested take-over applies to the configured repository, and not to one that the cluster is moving away from.
    takes_over = state.take_over and digest == state.configuration
    as_owner = state._replace(take_over=state.take_over and not takes_over, displaced_by="")
    # Nobody owns the repository yet.
    if last_record is None:
        return as_owner._replace(owner=state.owner or new_id)
    # The last record is this cluster's, or that of the owner which this cluster is just succeeding.
    if last_record.owner in (state.owner, state.former_owner) and not takes_over:
        return as_owner
    # This cluster succeeds the recorded owner if an operator says so, or if it was promoted after its partner, or if it
    # is that very cluster and has lost its owner id with the DCS.
    was_promoted_in_pair = draft.pair != "" and draft.pair == last_record.pair and draft.term > last_record.term
    has_lost_owner_id = not state.owner and not state.displaced_by and draft.cluster == last_record.cluster
    is_recorded_cluster = has_lost_owner_id and draft.timeline >= last_record.timeline
    if takes_over or was_promoted_in_pair or is_recorded_cluster:
        return as_owner._replace(owner=new_id, former_owner=last_record.owner)
    return state._replace(displaced_by=describe(last_record))


def partner_term(records: Iterable[Record], draft: Record) -> int:
    """Returns the highest term that the paired cluster has recorded, if it is above that of `draft`; else 0."""
    partner_records = (
        record for record in records if draft.pair and record.pair == draft.pair and record.cluster != draft.cluster
    )
    return max((record.term for record in partner_records if record.term > draft.term), default=0)


def describe(record: Record) -> str:
    return f"{record.cluster} on timeline {record.timeline}"


def next_record(last_record: Record | None, draft: Record) -> Record | None:
    """Returns the record that the owner has to add; None if the last record already says the same as `draft`."""
    number = last_record.number if last_record is not None else 0
    return None if draft._replace(number=number) == last_record else draft._replace(number=number + 1)
