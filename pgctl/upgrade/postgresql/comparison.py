"""`Comparison` finds what a subscriber of another major version lacks: objects, rights or rows.

The handover uses it, and so does the subscriber's agent (`difference_watch`).
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import cycle
from typing import NamedTuple

from pgctl.model.server import agent_files
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, Seconds
from pgctl.upgrade.objects import OBJECT_KINDS
from pgctl.upgrade.postgresql import definitions, publisher, rows, sessions
from pgctl.upgrade.postgresql.meter import Meter
from pgctl.upgrade.postgresql.rows import Relation, Stamp
from pgctl.upgrade.postgresql.sessions import Difference

_UNREPLICATED_KINDS = tuple(kind for kind in OBJECT_KINDS if kind.may_appear_meanwhile)
_MAX_PREPARED_AGE = 60
"""Seconds for which a prepared transaction may be open while clients write."""
_SMALL_TABLE_BYTES = 1024**2
"""A table up to this size takes milliseconds to read."""
_POLL_INTERVAL = Seconds(0.002)
_RETRY_INTERVAL = Seconds(2.0)
_SHORT_HOLD = 0.5
"""Seconds that a table's writers wait at most for its open transactions, and then for the subscriber."""
_HOLDS_FOR_HANDOVER = (_SHORT_HOLD, _SHORT_HOLD, 2.5, *[_SHORT_HOLD] * 27)
"""The same for each attempt in turn. Overlapping transactions, as of a job queue, get a longer hold once a minute."""


class Unverified(NamedTuple):
    """This relation is not known to be equal on both servers."""

    database: str
    relation: Relation
    stamp: Stamp

    @property
    def key(self) -> tuple[str, str]:
        return self.database, self.relation.name


@dataclass
class Comparison:
    """This holds the sessions on both servers, and remembers which relations it has found equal."""

    clock: Clock
    serving: Mapping[str, Connection]
    """A session in each published database of the primary that clients use, and perhaps in its other databases."""
    following: Mapping[str, Connection]
    """A session in each published database of the subscriber, which has the other major version."""
    monitor: Connection
    """One more session on the serving server, which is never in a transaction."""
    _equal_at: dict[tuple[str, str], Stamp] = field(default_factory=dict)
    """Database and relation → the stamp that it had before it was last found equal."""
    _relations: dict[str, tuple[Relation, ...]] = field(default_factory=dict)

    def require_same_schema(
        self, open_sessions: Callable[[], Iterable[tuple[str, Connection]]], until: Instant, hint: str = ""
    ) -> None:
        """Raises Difference if the serving server's schema is not the one that the other version has recorded.

        `open_sessions` yields all databases of the serving server, each with a session.
        """
        (following_session, *_) = self.following.values()
        schema_text = following_session.row("SELECT pg_read_file(%s)", [agent_files.SCHEMA.name], until)[0]
        definitions.require_unchanged(definitions.loads(agent_files.SCHEMA.name, schema_text), open_sessions, until, hint)

    def unverified(self, until: Instant) -> list[Unverified]:
        """Returns each relation that is not known to be equal. Raises ServerError."""
        found = []
        for database, session in self.following.items():
            if database not in self._relations:  # the subscriber's schema does not change
                self._relations[database] = rows.relations(session, until)
            stamps = rows.stamps(self.serving[database], until)
            for relation in self._relations[database]:
                stamp = stamps.get(relation.name)  # without one it was dropped, which is a change of the schema
                if stamp is not None and stamp != self._equal_at.get((database, relation.name)):
                    found.append(Unverified(database, relation, stamp))
        return found

    def compare_while_writable(self, deadline: Callable[[], Instant], meter: Meter) -> dict[str, float]:
        """Compares the unverified tables, and copies the views that differ. Returns the seconds that each large one took.

        Each relation renews the deadline. A small table whose transactions allow no matching point stays unverified. Raises
        Difference, and ServerError.
        """
        unverified = self.unverified(deadline())
        if unverified:
            meter.begin("comparing", tables=len(unverified), size=sum(relation.bytes for _, relation, _ in unverified))
        seconds = {}
        for candidate in unverified:
            database, relation, stamp = candidate
            started_at = self.clock.now()
            if relation.is_view:
                self._compare_at_rest(candidate, deadline())
            if relation.is_view or self.compare_table(candidate, deadline(), holds=_HOLDS_FOR_HANDOVER, meter=meter):
                self._equal_at[database, relation.name] = stamp
            if relation.is_view or relation.bytes > _SMALL_TABLE_BYTES:
                seconds[f"{relation.name} of {database}"] = self.clock.now() - started_at
            meter.count_table(relation.bytes)
        return seconds

    def compare_after_writes_stop(self, until: Instant) -> None:
        """Does the same once the subscriber has all changes, and there are no more. Raises Difference, and ServerError."""
        for candidate in self.unverified(until):
            self._compare_at_rest(candidate, until)
            self._equal_at[candidate.key] = candidate.stamp

    def compare_table(
        self, candidate: Unverified, until: Instant, *, holds: Sequence[float] = (_SHORT_HOLD,), meter: Meter | None = None
    ) -> bool:
        """Returns True if the rows are the same, and False if that stays unknown. Raises Difference, and ServerError.

        `holds` has the seconds for which each attempt in turn may hold the table's writers. `meter` is told why the
        comparison takes long.
        """
        database, table, _ = candidate
        is_small = table.bytes <= _SMALL_TABLE_BYTES
        if is_small and self._has_same_digest(database, table, until):
            return True
        catch_up = partial(self._catch_up, database, until)
        repeated_holds = cycle(holds)
        while True:
            is_equal = rows.compare_at_matching_points(
                self.serving[database], self.following[database], table, catch_up, next(repeated_holds), until
            )
            if is_equal is False:
                raise _rows_differ(candidate)
            if is_equal or is_small:
                return bool(is_equal)
            if self.clock.now() + _RETRY_INTERVAL > until:
                detail = "long transactions write to it all the time"
                raise ServerError(f"{table.name} of {database} could not be compared", detail=detail, hint="End them.")
            if meter:
                meter.note_wait(f"waiting until no long transaction writes to {table.name} of {database}")
            self.clock.sleep(_RETRY_INTERVAL)

    def _compare_at_rest(self, candidate: Unverified, until: Instant) -> None:
        database, relation, _ = candidate
        if self._has_same_digest(database, relation, until):
            return
        if not relation.is_view:
            raise _rows_differ(candidate)
        try:
            rows.copy_view(self.serving[database], self.following[database], relation, until)
        except ServerError as error:
            message = f"the rows of the materialized view {relation.name} of {database} could not be copied"
            raise ServerError(message, detail=str(error), hint="Try again while it is not refreshed.") from error

    def _has_same_digest(self, database: str, relation: Relation, until: Instant) -> bool:
        return rows.digest(self.serving[database], relation, until) == rows.digest(self.following[database], relation, until)

    def _catch_up(self, database: str, until: Instant, within: float | None) -> bool:
        """Waits until the subscriber has applied all that is committed in the database by now. Returns whether it has."""
        give_up_at = until if within is None else self.clock.now() + within
        goal_lsn = publisher.flush_wal(self.monitor, until)
        while publisher.applied_lsn(self.monitor, database, until) < goal_lsn:
            if self.clock.now() > give_up_at:
                return False
            self.clock.sleep(_POLL_INTERVAL)
        return True


def require_no_unreplicated_objects(
    serving: Iterable[tuple[str, Connection]], until: Instant, *, prepared_for: int = _MAX_PREPARED_AGE
) -> None:
    """Raises Difference for objects that the other version cannot get, such as large objects."""
    sessions.require_no_objects(_UNREPLICATED_KINDS, serving, until, "which would be lost", seconds=prepared_for)


def _rows_differ(candidate: Unverified) -> Difference:
    """Returns the error for a table whose rows differ. Its hint names the causes that this table can have."""
    database, table, stamp = candidate
    causes = []
    if table.generated_columns:
        causes.append(
            f"Each version computes the generated columns ({table.generated_columns}) itself, and may get other values. "
            "An upgrade with --in-place keeps the stored ones."
        )
    if stamp.is_altered or stamp.ambiguous_changes or not causes:
        causes.append("ALTER COLUMN TYPE is not replicated, and in a table without a key the wrong row may be updated.")
    return Difference("the rows of the two versions differ", detail=f"in {table.name} of {database}", hint=" ".join(causes))
