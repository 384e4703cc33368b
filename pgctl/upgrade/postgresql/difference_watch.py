"""This module notices what a subscriber of another major version lacks, about a second after the statement that causes it.

Each statement that replication cannot carry writes to a catalog, and so changes a *stamp* that is quick to read. Unlike
event triggers, the stamps also cover roles and databases, make no statement fail, and leave nothing behind. They show where
to compare: the schema at once, and the rows of an altered table in a thread, because that may take hours.
"""

import logging
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from functools import partial
from typing import NamedTuple

from pgctl.model.server.server_config import Upstream
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql.connection import QueryFailed
from pgctl.primitives.errors import ServerError
from pgctl.primitives.threads import Call
from pgctl.primitives.units import Instant, Seconds
from pgctl.upgrade.objects import show_names
from pgctl.upgrade.postgresql import build, comparison, definitions, sessions, unreplicated
from pgctl.upgrade.postgresql.comparison import Comparison, Unverified
from pgctl.upgrade.postgresql.rows import Stamp
from pgctl.upgrade.postgresql.sessions import Difference

log = logging.getLogger(__name__)

_ANSWER_WITHIN = Seconds(60.0)
_COMPARE_WITHIN = Seconds(86400.0)
_MIN_PAUSE = 1.0
_PAUSE_FACTOR = 4
"""After a task the next one of its kind waits so many times as long as it took, which limits the load on the primary."""
_REPEAT_FACTOR = 20
"""The same for a table that is compared again, although no statement has altered it."""
_FAILURES_IN_A_ROW = 3
"""A task may fail so often without a word, as it does when a table is dropped under it, or the primary hands over."""
_USE_OF_OTHER_DATABASES = """SELECT datname, tup_inserted + tup_updated + tup_deleted, (
  SELECT max(state_change)::text FROM pg_stat_activity a
  WHERE a.datid = d.datid AND NOT starts_with(application_name, 'pgctl '))
FROM pg_stat_database d WHERE datname <> ALL (%s) ORDER BY 1"""
"""Returns a stamp for each database without data. A lasting session would keep clients from copying or dropping it."""


class Findings(NamedTuple):
    """This is what the watch knows of the subscriber. Both texts are empty if it has everything."""

    missing: str = ""
    """What it lacks."""
    doubt: str = ""
    """What the watch is doing to find out, such as "comparing the rows of public.items"."""


class _ComparedTable(NamedTuple):
    stamp: Stamp
    repeat_at: float
    missing: str


@dataclass
class DifferenceWatch:
    """This holds sessions on the local server and on `source`, the primary that it follows. Call `close` at the end."""

    instance: Instance
    source: Upstream
    report: Callable[[Findings], None]
    is_kept: bool
    """Whether the local server is kept for a rollback. It then gets the sequences and passwords, which a fallback could not
    fetch from a lost primary. And its tables without a key are compared from time to time, as no handover is about to."""
    _findings: Findings | None = None
    _sessions: ExitStack = field(default_factory=ExitStack)
    _servers: Comparison | None = None
    _due_at: dict[str, float] = field(default_factory=dict)
    _failures: dict[str, int] = field(default_factory=dict)
    _schema_stamps: object = None
    _missing_in_schema: str = ""
    _tables: list[Unverified] = field(default_factory=list)
    _compared: dict[tuple[str, str], _ComparedTable] = field(default_factory=dict)
    _comparer: Call[None] | None = None
    _is_closed: bool = False

    def poll(self) -> None:
        """Does the tasks that are due, and reports the findings if they have changed. A failed task is tried again."""
        clock = self.instance.clock
        for task in (self._check, self._copy) if self.is_kept else (self._check,):
            if clock.now() < self._due_at.get(task.__name__, 0.0):
                continue
            pause = _MIN_PAUSE
            try:
                self._servers = self._servers or self._connect(self.instance, self._sessions)
                started_at = clock.now()
                task(self._servers, self.instance.after(_ANSWER_WITHIN))
                pause = max(pause, (clock.now() - started_at) * _PAUSE_FACTOR)
                self._failures.pop(task.__name__, None)
            except ServerError as error:
                if self._note_failure(task.__name__, error) and task == self._check:
                    self._report(Findings(self._missing_in_schema, f"failing to compare with {self.source.name}"))
                if self._servers is None or not isinstance(error, QueryFailed):
                    self._servers = None
                    self._sessions.close()
            self._due_at[task.__name__] = clock.now() + pause

    def close(self) -> None:
        self._is_closed = True
        self._sessions.close()

    def _note_failure(self, task: str, error: ServerError) -> bool:
        """Returns whether the task keeps failing, and logs when that begins."""
        self._failures[task] = self._failures.get(task, 0) + 1
        if self._failures[task] == _FAILURES_IN_A_ROW:
            log.warning("could not compare the server here with that of %s: %s", self.source.name, error)
        return self._failures[task] >= _FAILURES_IN_A_ROW

    def _report(self, findings: Findings) -> None:
        if findings != self._findings:
            self._findings = findings
            self.report(findings)

    def _connect(self, instance: Instance, stack: ExitStack, databases: Iterable[str] = ()) -> Comparison:
        """Opens sessions in these databases, by default in all that are published. They end with `stack`."""
        until = instance.after(_ANSWER_WITHIN)
        connect_remote = sessions.connect_remote(instance, self.source, until)
        connect_local = sessions.connect_local(instance, until)
        serving = {
            name: stack.enter_context(connect_remote(name)) for name in databases or build.read_start(instance).databases
        }
        following = {name: stack.enter_context(connect_local(name)) for name in serving}
        for session in serving.values():  # in a deadlock with a client's DDL, this session gives way first
            session.rows("SET lock_timeout = '200ms'", None, until)
        return Comparison(instance.clock, serving, following, stack.enter_context(connect_remote("")))

    def _copy(self, servers: Comparison, until: Instant) -> None:
        unreplicated.copy_passwords(servers.serving, servers.following, until)
        unreplicated.copy_sequences(servers.serving, servers.following, until)

    def _check(self, servers: Comparison, until: Instant) -> None:
        try:
            self._check_schema(servers, until)
        except Difference as difference:
            self._report(Findings(_describe(difference)))
        else:
            self._report(Findings(self._missing_in_schema) if self._missing_in_schema else self._check_rows())

    def _check_schema(self, servers: Comparison, until: Instant) -> None:
        """Compares the schema if a stamp has changed. Raises Difference for what has no stamp, such as a large object."""
        open_sessions = {self.source.database: servers.monitor, **servers.serving}
        comparison.require_no_unreplicated_objects(open_sessions.items(), until)
        stamps = [definitions.read_stamp(session, until) for session in open_sessions.values()]
        stamps += servers.monitor.rows(_USE_OF_OTHER_DATABASES, [list(open_sessions)], until)
        if stamps != self._schema_stamps:
            connect = sessions.connect_remote(self.instance, self.source, until)
            in_each_database = partial(sessions.in_each_database, connect, until)
            comparison.require_no_unreplicated_objects(in_each_database(), until)
            try:
                servers.require_same_schema(in_each_database, until)
                self._missing_in_schema = ""
            except Difference as difference:
                self._missing_in_schema = _describe(difference)
        if stamps != self._schema_stamps or (self.is_kept and any(table.stamp.ambiguous_changes for table in self._tables)):
            self._tables = [table for table in servers.unverified(until) if not table.relation.is_view]
        self._schema_stamps = stamps

    def _check_rows(self) -> Findings:
        """Returns what is known of the rows, and begins the comparisons that are due."""
        if self._comparer is not None and self._comparer.ended.is_set():
            self._comparer.result()  # raises an unforeseen error, which must not pass for equal rows
            self._comparer = None
        altered = []
        repeated = []
        missing = ""
        for table in self._tables:
            known = self._compared.get(table.key, _ComparedTable(Stamp(0, False, ""), 0.0, ""))
            may_have_wrong_row = self.is_kept and table.stamp.ambiguous_changes != known.stamp.ambiguous_changes
            missing = missing or known.missing
            if table.stamp.is_altered and table.stamp.catalog_xids != known.stamp.catalog_xids:
                altered.append(table)
            elif (may_have_wrong_row or known.missing) and self.instance.clock.now() >= known.repeat_at:
                repeated.append(table)  # an UPDATE may also have corrected the rows that differed
        if self._comparer is None and (altered or repeated):
            self._comparer = Call(partial(self._compare, altered or repeated), "compare")
        if (altered or repeated) and self._failures.get("_compare", 0) >= _FAILURES_IN_A_ROW:
            return Findings(missing, f"failing to compare rows with {self.source.name}")
        names = show_names([table.relation.name for table in altered])
        return Findings(missing, f"comparing the rows of {names} after DDL" if altered else "")

    def _compare(self, tables: list[Unverified]) -> None:
        """Compares the tables in sessions of its own, and notes each result. One without a result stays due."""
        instance = replace(self.instance, cancelled=lambda: self._is_closed or self.instance.cancelled())
        clock = instance.clock
        try:
            with ExitStack() as stack:
                servers = self._connect(instance, stack, {table.database for table in tables})
                for table in tables:
                    started_at = clock.now()
                    missing = ""
                    try:
                        if not servers.compare_table(table, instance.after(_COMPARE_WITHIN)):
                            continue
                    except Difference as difference:
                        missing = _describe(difference)
                    repeat_at = clock.now() + (clock.now() - started_at) * _REPEAT_FACTOR
                    self._compared[table.key] = _ComparedTable(table.stamp, repeat_at, missing)
            self._failures.pop("_compare", None)
        except ServerError as error:
            self._note_failure("_compare", error)


def _describe(difference: Difference) -> str:
    return f"{difference.message}: {difference.detail}"
