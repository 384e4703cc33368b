"""Replaces a member's data by a new clone, and keeps the present data for as long as possible.

The present data move into a *shelter*, a directory on the same file system (`replaced_data`), and come back if the clone
fails. That is not possible if the disk has no space for both, or if the replica method needs their directories for itself.
`plan` finds that out before anything is moved. The data are then removed before the clone, but only with a permission from
`ha.irreversible`, and only after the source has read all its files. So a damaged page or an unreadable file on the source
is found while this member still has its data.

Invariant. No failure leads to a removal: neither that of a measurement, nor of a move, nor of the clone.
"""

import logging
from collections.abc import Mapping

from pgctl.model.server import clone_plan, permissions
from pgctl.model.server.clone_plan import ClonePlan
from pgctl.model.server.permissions import Removal
from pgctl.model.server.server_config import Replacement, Upstream
from pgctl.postgresql import pg_options
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import clone, disk_space, host_files, outside, remove_data, replaced_data
from pgctl.postgresql.operations.disk_space import Need
from pgctl.postgresql.process import controldata
from pgctl.primitives.errors import ServerError, explained

log = logging.getLogger(__name__)


def plan(instance: Instance, source: Upstream | None, methods: tuple[str, ...] | None, *, loss_accepted: bool) -> ClonePlan:
    """Measures the source and this host, and returns the plan for the first usable method. Changes nothing."""
    method = next(iter(clone.usable_methods(instance, source, methods)), "basebackup")
    try:
        conflict = _why_method_endangers_kept_data(instance, method) or _why_tablespace_cannot_move(instance, method)
        if conflict:
            return ClonePlan(refusal=conflict)
        present_files = dict(replaced_data.own_files(instance.data_dir)) if instance.data_dir.exists() else {}
        needs, why_unmeasured = clone.measure(instance, source, method)
        # The clone's directories are not all known, so the plan covers those of the present data too.
        if why_unmeasured:
            needs += [Need(directory) for directory in present_files]
        volumes = disk_space.volumes(needs, present_files)
        obstacle = _why_method_cannot_keep_data(instance, method) if present_files else None
    except (OSError, ServerError) as error:
        return ClonePlan(refusal=f"the present data cannot be measured: {error}")
    return clone_plan.plan(volumes, obstacle, unmeasured=why_unmeasured, loss_accepted=loss_accepted)


def _why_method_cannot_keep_data(instance: Instance, method: str) -> str | None:
    """Returns why the present data cannot be sheltered while this method runs, or None if they can."""
    if clone.overwrites_in_place(instance, method):
        return f"the replica method {method} overwrites them in place"
    volume = replaced_data.first_volume(instance.data_dir)
    if volume is not None and _needs_empty_directories(instance, method):
        return f'the replica method {method} needs all of "{volume}"'
    return None


def _why_tablespace_cannot_move(instance: Instance, method: str) -> str | None:
    """Returns a reason if the path of a tablespace leads through a mount point or a link inside the data directory."""
    if clone.overwrites_in_place(instance, method):
        return None
    data_dir = instance.data_dir.resolve()
    tablespace_links = (link for link, _ in remove_data.linked_directories(data_dir) if link.name != "pg_wal")
    for location in (link.parent / link.readlink() for link in tablespace_links):
        for path in (location, *location.parents):
            if path.parent.resolve().is_relative_to(data_dir) and (path.is_symlink() or path.is_mount()):
                return (
                    f'the tablespace in "{location}" must first be moved out of the data directory, '
                    f'because "{path}" is a mount point or a link inside it'
                )
    return None


def _why_method_endangers_kept_data(instance: Instance, method: str) -> str | None:
    """Returns why the method must not run: it may empty a directory, and a shelter in there with it."""
    shelter = replaced_data.inner_shelter(instance.data_dir)
    if shelter is not None and _needs_empty_directories(instance, method):
        return f'the replica method {method} needs all of "{shelter.parent}", and data are kept in "{shelter}"'
    return None


def _needs_empty_directories(instance: Instance, method: str) -> bool:
    """Returns whether the method writes straight into the server's directories, which must then be empty.

    An operator's command does, and so does pg_basebackup --waldir. pgctl's own methods write into a subdirectory
    (`staging`).
    """
    section = instance.options.section.get(method)
    if method == "basebackup":
        arguments, _ = pg_options.arguments(section, frozenset())
        return any(argument.startswith("--waldir") for argument in arguments)
    return isinstance(section, Mapping) or method not in instance.clone_methods


def reclone(instance: Instance, source: Upstream | None, methods: tuple[str, ...] | None, replacing: Replacement) -> None:
    """Replaces the data of a stopped server by a clone.

    Raises ServerError. The former data are then back in place, unless they had to be removed before the clone.
    """
    replacing = _free_shelters(instance, replacing)
    host_files.save(instance)
    try:
        present_data = _PresentData(instance, source, replacing)
        clone.clone(instance, source, methods, clear_data_dir=present_data.clear_data_dir)
    except ServerError:
        replaced_data.put_back(instance.data_dir)
        raise
    replaced_data.note_complete_clone(instance.data_dir)


def _free_shelters(instance: Instance, replacing: Replacement) -> Replacement:
    """Frees the shelters that the last clone has used, without deleting their data. Returns how to replace the data now.

    If the last clone has never become consistent, the sheltered data come back, and are the data to be replaced. They keep
    their earlier `wal_end`, up to which a clone must get before they may be deleted. The caller's permission to remove data
    is about the inconsistent clone, and does not apply to them.
    """
    sheltered = replaced_data.read(instance.data_dir)
    if sheltered is None:
        return replacing
    control = controldata.read_if_possible(instance)
    is_last_clone_inconsistent = (control is not None and control.incomplete) or (
        instance.data_dir / "backup_label"
    ).exists()
    if is_last_clone_inconsistent:
        replaced_data.put_back(instance.data_dir)
        replacing = replacing._replace(wal_end=sheltered.wal_end, permission=None)
    replaced_data.vacate(instance.data_dir, instance.clock.wall())
    return replacing


class _PresentData:
    """The data to be replaced, during one pass through the replica methods."""

    def __init__(self, instance: Instance, source: Upstream | None, replacing: Replacement) -> None:
        self._instance = instance
        self._source = source
        self._replacing = replacing
        self._is_source_check_done = replacing.loss_accepted
        """Whether the source has read all its files, or an operator has waived that check."""
        self._are_in_data_dir = instance.data_dir.exists()
        """Whether the data are still in the data directory, neither sheltered nor removed."""

    def clear_data_dir(self, method: str) -> None:
        """Shelters or discards the data before this method runs. Raises ServerError; no further method is tried then."""
        instance = self._instance
        if self._are_in_data_dir and (obstacle := self._why_remove_first(method)):
            log.warning("the data cannot be kept during the clone: %s", obstacle)
            self._discard_data(method)
        elif self._are_in_data_dir:
            with explained(f'could not move the data in "{instance.data_dir}" out of the way of the clone'):
                replaced_data.shelter(instance.data_dir, self._replacing.wal_end, instance.clock.wall())
            self._note_data_gone()
        if conflict := _why_method_endangers_kept_data(instance, method):
            raise ServerError(conflict, hint="The agent's log says why the methods before it have failed.")

    def _why_remove_first(self, method: str) -> str | None:
        """Returns why the data must be discarded before the clone, or None if they are to be sheltered.

        It plans again, because the server has run since the first plan, and this may be a later method.
        """
        if self._replacing.permission is None:
            return None
        current_plan = plan(self._instance, self._source, (method,), loss_accepted=self._replacing.loss_accepted)
        if current_plan.refusal:
            raise clone_plan.refusal_error(current_plan.refusal)
        return current_plan.data_go_first

    def _discard_data(self, method: str) -> None:
        """Removes the data, or leaves them for a method that overwrites them in place. Raises ServerError."""
        permissions.require(self._replacing.permission, Removal.PRESENT_DATA)
        self._require_readable_source()
        if not clone.overwrites_in_place(self._instance, method):
            remove_data.remove(self._instance.data_dir, self._replacing.reason, self._replacing.permission)
            self._note_data_gone()

    def _note_data_gone(self) -> None:
        """Notes that the data have left their place, and moves away any tablespace or external WAL that stayed behind."""
        self._are_in_data_dir = False
        outside.move_orphans_away(self._instance.data_dir, self._instance.clock.wall())

    def _require_readable_source(self) -> None:
        if self._is_source_check_done:
            return
        if self._source is None:
            raise ServerError("the data are not removed, because there is no server that is known to have a copy")
        clone.check_source_readable(self._instance, self._source)
        self._is_source_check_done = True
