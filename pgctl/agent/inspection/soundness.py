"""Examines what is unsound on this host and in its server: pages, files, limits, volumes, and changes by hand."""

from collections.abc import Iterable
from contextlib import suppress

from pgctl.ha.types.view import View
from pgctl.model.member_report import MemberReport
from pgctl.model.observations import ChecksumFailures, Page
from pgctl.postgresql import data_check
from pgctl.postgresql.config import edits, parameters
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.messages import tail
from pgctl.postgresql.server import Server
from pgctl.postgresql.sql import inspection
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant

_MOST_PAGES = 10


class Soundness:
    """One thread at a time may call its methods. Each replaces its own part of `report`."""

    def __init__(self) -> None:
        self.report = MemberReport()
        self._stamp: object = None
        self._has_refused_setting = False
        self._counted: tuple[ChecksumFailures, ...] = ()
        self._repaired: tuple[ChecksumFailures, ...] = ()
        """The server's counters when the last damaged page was repaired or dropped. The server never lowers them."""

    def read_statistics(self, conn: Connection, deadline: Instant) -> None:
        """Raises ServerError."""
        self.report = self.report._replace(limits=inspection.limits(conn, deadline))
        self._counted = inspection.checksum_failures(conn, deadline)
        self._has_refused_setting = inspection.has_refused_setting(conn, deadline)

    def check_own_pages(self, instance: Instance, suspects: Iterable[Page]) -> None:
        """Verifies the pages that the server has complained of, and again those that were damaged."""
        known = self.report.damaged_pages or ()
        pages = list(dict.fromkeys((*known, *suspects)))[:_MOST_PAGES]
        damaged = tuple(page for page in pages if data_check.is_sound(instance.data_dir, page) is False)
        if known and not damaged:
            self._repaired = self._counted
        failures = tuple(row for row in self._counted if damaged or row not in self._repaired)
        self.report = self.report._replace(damaged_pages=damaged, checksum_failures=failures)

    def check_others_pages(self, instance: Instance, damaged_elsewhere: Iterable[Page]) -> None:
        pages = list(dict.fromkeys(damaged_elsewhere))[: 2 * _MOST_PAGES]
        sound = tuple(page for page in pages if data_check.is_sound(instance.data_dir, page))
        self.report = self.report._replace(sound_pages=sound)

    def check_files(self, instance: Instance) -> None:
        volumes = data_check.volumes(instance, tail.files(instance))
        self.report = self.report._replace(obstacles=data_check.obstacles(instance.data_dir), volumes=volumes)

    def check_edits(self, server: Server, view: View) -> None:
        """Looks for changes by hand if a file has changed. They may be overwritten soon, so every poll does that."""
        stamp = edits.stamp()
        conf = view.memory.conf
        if stamp != self._stamp and conf is not None:
            with suppress(ServerError):
                changes = tuple(edits.find(server.configured(), parameters.role_of(conf)))
                self.report = self.report._replace(edits=changes)
                self._stamp = None if changes else stamp  # an edit may also end without a write, by new settings

    def check_start(self, server: Server, view: View, *, insist: bool) -> bool:
        """Has the server's files tried if one has changed, or with `insist` if they are in doubt. Returns True for news."""
        conf = view.memory.conf
        self.check_edits(server, view)
        if self.report.edits:  # a start would first overwrite those files
            return False
        is_in_doubt = self._has_refused_setting or bool(view.server.start_error)
        return conf is not None and server.watch_files(conf, force=insist and is_in_doubt)
