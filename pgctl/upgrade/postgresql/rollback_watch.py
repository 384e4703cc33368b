"""This module runs beside the former version while it follows the new one for a rollback.

It keeps the sequences and passwords up to date, which a fallback could not fetch from a lost primary. And it finds out
whether the new version has something that the former one lacks.
"""

import logging
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial

from pgctl.model.server.server_config import Upstream
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql.connection import QueryFailed
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Seconds
from pgctl.upgrade.postgresql import build, comparison, definitions, sessions, unreplicated
from pgctl.upgrade.postgresql.comparison import Comparison
from pgctl.upgrade.postgresql.sessions import Difference

log = logging.getLogger(__name__)

_ANSWER_WITHIN = Seconds(60.0)
_COMPARE_WITHIN = Seconds(3600.0)
_MIN_PAUSE = 1.0
_PAUSE_FACTOR = 4
"""After a task the next one of its kind waits so many times as long as it took, which limits the load on the primary."""
_FULL_CHECK_EVERY = 30.0
"""Seconds between two checks of the databases that are not published, in which no session stays open."""


@dataclass
class RollbackWatch:
    """This holds sessions on the local server and on `source`, the new version's primary. Call `close` at the end."""

    instance: Instance
    source: Upstream
    report: Callable[[str], None]
    """This is called with what the former version lacks; with an empty text if it lacks nothing."""
    _sessions: ExitStack = field(default_factory=ExitStack)
    _comparison: Comparison | None = None
    _due_at: dict[str, float] = field(default_factory=dict)
    _schema_stamps: object = None
    """The stamps of the catalogs at which the former version last had everything."""
    _full_check_at: float = 0.0
    _last_error: str = ""

    def poll(self) -> None:
        """Does the tasks that are due. After an error nothing is reported, and a later call tries again."""
        clock = self.instance.clock
        for task in (self._copy, self._check):
            if clock.now() < self._due_at.get(task.__name__, 0.0):
                continue
            pause = _MIN_PAUSE
            try:
                servers = self._comparison or self._connect()
                started_at = clock.now()
                task(servers)
                pause = max(pause, (clock.now() - started_at) * _PAUSE_FACTOR)
            except ServerError as error:
                if str(error) != self._last_error and not self.instance.cancelled():
                    log.warning("could not compare the former version with %s: %s", self.source.name, error)
                self._last_error = str(error)
                if not isinstance(error, QueryFailed):
                    self.close()
            self._due_at[task.__name__] = clock.now() + pause

    def close(self) -> None:
        self._comparison = None
        self._sessions.close()

    def _connect(self) -> Comparison:
        self.close()
        until = self.instance.after(_ANSWER_WITHIN)
        connect_remote = sessions.connect_remote(self.instance, self.source, until)
        connect_local = sessions.connect_local(self.instance, until)
        databases = build.read_start(self.instance).databases
        serving = {name: self._sessions.enter_context(connect_remote(name)) for name in databases}
        following = {name: self._sessions.enter_context(connect_local(name)) for name in databases}
        for session in serving.values():  # in a deadlock with a client's DDL, this session gives way first
            session.rows("SET lock_timeout = '200ms'", None, until)
        monitor = self._sessions.enter_context(connect_remote(""))
        self._comparison = Comparison(self.instance.clock, serving, following, monitor)
        return self._comparison

    def _copy(self, servers: Comparison) -> None:
        until = self.instance.after(_ANSWER_WITHIN)
        unreplicated.copy_passwords(servers.serving, servers.following, until)
        unreplicated.copy_sequences(servers.serving, servers.following, until)

    def _check(self, servers: Comparison) -> None:
        now = self.instance.clock.now()
        until = self.instance.after(_ANSWER_WITHIN)
        stamps = [definitions.read_stamp(session, until) for session in servers.serving.values()]
        all_databases = partial(sessions.in_each_database, sessions.connect_remote(self.instance, self.source, until), until)
        try:
            comparison.require_no_unreplicated_objects(servers.serving.items(), until)
            if stamps != self._schema_stamps or now >= self._full_check_at:
                self._schema_stamps = None
                servers.require_same_schema(all_databases, until)
                comparison.require_no_unreplicated_objects(all_databases(), until)
                servers.compare_altered(self.instance.after(_COMPARE_WITHIN))
                self._schema_stamps = stamps
                self._full_check_at = now + _FULL_CHECK_EVERY
        except Difference as difference:
            self.report(f"{difference.message}: {difference.detail}")
        else:
            self.report("")
