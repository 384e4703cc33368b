"""Replaces a member's data by a new clone: first the clone, then the removal.

The present data move into a shelter (`replaced_data`), and come back if the clone fails. That is not possible if the disk
has no room for both, or if the replica method needs their place for itself. Then the source is first read to its end, so
that a damaged page or an unreadable file there is found while this member still has its copy.
"""

import errno
import logging
import os
from collections.abc import Mapping

from pgctl.model.server_config import Replacement, Upstream
from pgctl.postgresql import options as pg_options
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import clone, host_files, outside, remove_data, replaced_data
from pgctl.postgresql.process import controldata
from pgctl.primitives.errors import ServerError

log = logging.getLogger(__name__)

_DISK_FULL = os.strerror(errno.ENOSPC)


def why_data_go_first(instance: Instance, method: str) -> str | None:
    """Returns why this method cannot make a clone while the present data are kept, or None if it can."""
    if pg_options.is_on(instance.options.section.get(method), "keep_data"):
        return f"the replica method {method} overwrites them in place"
    if not instance.data_dir.exists():
        return None
    try:
        volume = replaced_data.first_volume(instance.data_dir)
        if volume is not None and _needs_empty_directories(instance, method):
            return f'the replica method {method} needs all of "{volume}"'
        return replaced_data.lack_of_room(instance.data_dir)
    except (OSError, ServerError) as error:
        return f"they cannot be measured: {error}"


def _needs_empty_directories(instance: Instance, method: str) -> bool:
    """Our own methods write into a subdirectory (`staging`). An operator's command, and pg_basebackup --waldir, do not."""
    section = instance.options.section.get(method)
    if method == "basebackup":
        return any(argument.startswith("--waldir") for argument in pg_options.arguments(section, frozenset())[0])
    return isinstance(section, Mapping) or method not in instance.clone_methods


def reclone(instance: Instance, source: Upstream | None, methods: tuple[str, ...] | None, replacing: Replacement) -> None:
    """Replaces the data of a stopped server. Raises ServerError; the data are then back, unless they had to go first."""
    _settle_last_clone(instance)
    host_files.save(instance)
    attempt = _Attempt(instance, source, replacing)
    try:
        attempt.run(methods)
    except ServerError as error:
        if not attempt.sheltered or _DISK_FULL not in str(error) or instance.cancelled():
            raise
        _Attempt(instance, source, replacing, "the disk filled up during the clone").run(methods)


def _settle_last_clone(instance: Instance) -> None:
    """Frees the shelter if it is still in use. Of the last clone and the data before it, the usable ones are kept."""
    if replaced_data.read(instance.data_dir) is None:
        return
    control = controldata.read_if_possible(instance)
    if control is None or control.incomplete or (instance.data_dir / "backup_label").exists():
        replaced_data.put_back(instance.data_dir)
    replaced_data.remove(instance.data_dir)


class _Attempt:
    """One pass through the replica methods. `obstacle` says why the data cannot be kept, if that is known already."""

    def __init__(self, instance: Instance, source: Upstream | None, replacing: Replacement, obstacle: str = "") -> None:
        self._instance = instance
        self._source = source
        self._replacing = replacing
        self._obstacle = obstacle
        self._source_proven = replacing.loss_accepted
        self._removed = False
        self.sheltered = False

    def run(self, methods: tuple[str, ...] | None) -> None:
        data_dir = self._instance.data_dir
        try:
            clone.clone(self._instance, self._source, methods, make_way=self._make_way)
        except ServerError:
            replaced_data.put_back(data_dir)
            raise
        replaced_data.note_complete_clone(data_dir)

    def _make_way(self, method: str) -> None:
        instance = self._instance
        if self.sheltered or self._removed or not instance.data_dir.exists():
            return
        obstacle = self._obstacle or why_data_go_first(instance, method) or self._shelter()
        if obstacle is not None:
            log.warning("the data cannot be kept during the clone: %s", obstacle)
            self._prove_source()
            if pg_options.is_on(instance.options.section.get(method), "keep_data"):
                return
            remove_data.remove(instance.data_dir, self._replacing.reason)
            self._removed = True
        outside.clear(instance.data_dir, instance.clock.wall())

    def _shelter(self) -> str | None:
        """Moves the data into their shelter, or returns why that has failed."""
        try:
            replaced_data.shelter(self._instance.data_dir, self._replacing.wal_end)
        except (OSError, ServerError) as error:
            replaced_data.put_back(self._instance.data_dir)
            return f"they cannot be moved: {error}"
        self.sheltered = True
        return None

    def _prove_source(self) -> None:
        if self._source_proven:
            return
        if self._source is None:
            raise ServerError("the data are not removed, because there is no server that is known to have a copy")
        clone.read_to_end(self._instance, self._source)
        self._source_proven = True
