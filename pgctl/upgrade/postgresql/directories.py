"""This module manages the directories of a major upgrade, and repairs them after a crash.

The new version's data are made in the *work directory*, `<data_dir>.upgrade`. *Marks* are small files there that record how
far the upgrade has come. In a live upgrade a standby uses the same directory for its *clone*: a base backup of the new
version's server, which later replaces the standby's data.

Invariant. At every instant the data directory, or what `clean_up` makes of it, holds all of the old version or all of the
new one.

Proof. The work directory is on the same file system as the data. pg_upgrade renames the old pg_control and links the old
files. No server writes to those files before the new version accepts connections, which happens only after it is in place.
Until then, renaming pg_control back restores the old version. Two renames put the new version in place: first the old
directory is renamed, which is the point of no return, and then the new one. Between them there is no data directory. A mark,
written once all new data are on disk, tells `clean_up` to do the second rename.
"""

import json
import logging
import os
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

from pgctl.model.server import agent_files
from pgctl.postgresql import files, kept_files
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.operations import remove_data, staging
from pgctl.postgresql.process import leftovers, os_processes, postmasters
from pgctl.primitives.errors import NotBegun, ServerError
from pgctl.primitives.units import Wall

log = logging.getLogger(__name__)

PREPARED_MARK = "identifier"
"""The mark that an empty cluster of the new version is ready. It holds that cluster's system identifier."""
BEGUN_MARK = "begun"
"""The mark that pg_upgrade may have changed something, which `clean_up` has to repair."""
_COMPLETE_MARK = "complete"
"""The mark that all new data are on disk."""
CLONE_MARK = "copy"
"""The mark that the work directory holds a clone of the new version's server, to which this standby has yet to switch."""
_UNFINISHED = "unfinished"
"""The text of `CLONE_MARK` until the clone is complete. From then on its text is the clone's system identifier."""
PG_UPGRADE_INPUT_FILE = "like.json"
"""A file in the work directory with two values that pg_upgrade needs, and for which a stopped server cannot be asked.

They are the name of the old server's bootstrap superuser, and its max_locks_per_transaction.
"""


def work_dir(data_dir: Path) -> Path:
    """Returns the work directory. Its subdirectory `data` is the new data directory."""
    return kept_files.path(data_dir, agent_files.UPGRADE)


def new_data_dir(data_dir: Path) -> Path:
    return work_dir(data_dir) / "data"


def write_mark(data_dir: Path, name: str, text: str = "") -> None:
    """Writes a mark into the work directory. Raises ServerError."""
    files.write(work_dir(data_dir) / name, text)


def _read_mark(data_dir: Path, name: str) -> str:
    """Returns the text of a mark, which is empty if the mark is missing."""
    try:
        return (work_dir(data_dir) / name).read_text("ascii")
    except (OSError, ValueError):
        return ""


# --- preparing the new data -------------------------------------------------------------------------------------------


def require_replaceable(data_dir: Path, major: int) -> None:
    """Raises NotBegun if the new version's data could not replace the present ones."""
    if (why := why_not_replaceable(data_dir, major)) is not None:
        hint = "Use the other way, a live upgrade; or change this while the server is down."
        raise NotBegun(f'the data in "{data_dir}" cannot be upgraded in place', detail=why, hint=hint)


def why_not_replaceable(data_dir: Path, major: int | None) -> str | None:
    """Returns why data of version `major` could not replace the current data; None if they could.

    If `major` is None, the answer must hold for every version.
    """
    resolved_dir = data_dir.resolve()
    wal_dir = resolved_dir / "pg_wal"
    # The data directory and the WAL directory get new ones beside them, and must be free to be renamed.
    for path in dict.fromkeys((resolved_dir, wal_dir, wal_dir.resolve())):
        if os.path.ismount(path):
            return f'"{path}" is a volume of its own, and cannot be renamed'
        if not os.access(path.parent, os.W_OK):
            return f'"{path.parent}" is not writable'
    for path in tablespaces(resolved_dir):
        if path.is_relative_to(resolved_dir):
            return f'the tablespace "{path}" lies in the data directory'
        if major is None:
            return "it has tablespaces"  # any version may have left files there
        if existing_dirs := sorted(path.glob(f"PG_{major}_*")):
            return f'there are files of PostgreSQL {major} already: "{existing_dirs[0]}"'
    return None


def tablespaces(resolved_dir: Path) -> list[Path]:
    """Returns the locations of a data directory's tablespaces."""
    return [path for link, path in remove_data.linked_directories(resolved_dir) if link.name != "pg_wal"]


def new_wal_dir(data_dir: Path, major: int) -> Path | None:
    """Returns the directory for the new version's WAL, beside the present one; None if WAL is in the data directory."""
    wal_dir = remove_data.linked_wal(data_dir)
    if wal_dir is None:
        return None
    base_name = re.sub(r"[.]pg[0-9]+$", "", wal_dir.name)  # drops the suffix of an earlier upgrade, as in wal.pg16
    return wal_dir.with_name(f"{base_name}.pg{major}")


def prepared_identifier(data_dir: Path) -> str:
    """Returns the system identifier of the prepared data directory; empty if there is none, or pg_upgrade has begun."""
    return "" if (work_dir(data_dir) / BEGUN_MARK).exists() else _read_mark(data_dir, PREPARED_MARK)


def create_clone_directories(data_dir: Path) -> None:
    """Creates empty directories for a clone's data and WAL, and marks it as unfinished. Raises ServerError, and OSError."""
    work = work_dir(data_dir)
    wal_dir = remove_data.linked_wal(data_dir)
    work.mkdir(mode=0o700)
    write_mark(data_dir, CLONE_MARK, _UNFINISHED)
    new_data_dir(data_dir).mkdir(mode=0o700)
    if wal_dir is not None:
        clone_wal_dir = wal_dir.with_name(f"{wal_dir.name}.upgrade")
        clone_wal_dir.mkdir(mode=0o700, exist_ok=True)
        remove_data.remember_wal(new_data_dir(data_dir), clone_wal_dir)


def read_clone_mark(data_dir: Path) -> str:
    """Returns the system identifier of the clone, or "unfinished" while it is incomplete; empty if there is no clone."""
    return _read_mark(data_dir, CLONE_MARK)


def publisher_identifier(data_dir: Path) -> str:
    """Returns the system identifier of the server to which a live upgrade subscribes these data; empty if none is recorded.

    Upgraded data were a standby of that server, so this is also the identifier which they had before the upgrade.
    """
    try:
        # The file holds a list: the WAL position, the databases, and last the identifier.
        return str(json.loads(kept_files.read(data_dir, agent_files.SUBSCRIPTION_START) or "[]")[-1])
    except (ServerError, ValueError, LookupError, TypeError):
        return ""


# --- putting the new data in place ------------------------------------------------------------------------------------


def sync_new_data(instance: Instance) -> None:
    """Syncs the file systems of the new version's data, WAL and tablespaces, and no others. Raises ServerError."""
    new_dir = new_data_dir(instance.data_dir)
    paths = {new_dir, (new_dir / "pg_wal").resolve(), *tablespaces(instance.data_dir.resolve())}
    result = instance.run_script(["sync", "--file-system", *map(str, paths)], None)
    result.require("the new version's data could not be written to disk")


def swap_in_new_data(data_dir: Path, now: Wall) -> Path:
    """Replaces the present data by the new version's, and returns where the old ones are kept. Raises ServerError.

    Call `sync_new_data` first.
    """
    resolved_dir = data_dir.resolve()
    work = work_dir(data_dir)
    name = f"{agent_files.FORMER_VERSION.prefix}{files.known_major(resolved_dir)}"
    old_data_dir = files.sibling_path(resolved_dir, files.dated_suffix(name, now))
    with files.writing(resolved_dir.parent):
        write_mark(data_dir, _COMPLETE_MARK)
        resolved_dir.rename(old_data_dir)
        files.sync_directory(resolved_dir.parent)
        _move_new_data_in(resolved_dir, work)
    return old_data_dir


def _move_new_data_in(resolved_dir: Path, work: Path) -> None:
    """Does the second rename, which makes the new data the data directory, and removes the work directory."""
    (work / "data").rename(resolved_dir)
    files.sync_directory(resolved_dir.parent)
    shutil.rmtree(work)


# --- after a crash, or a failure ----------------------------------------------------------------------------------------


def clean_up(instance: Instance, *, keep_clone: bool = False) -> str:
    """Completes or undoes an interrupted upgrade, so that the data directory holds one whole version. Raises ServerError.

    Returns the major version of those data if pg_upgrade had begun, and else an empty string. Call it only while no upgrade
    is under way. With `keep_clone` a live upgrade may be under way: its clone stays, unless the switch to it has begun.
    """
    resolved_dir = instance.data_dir.resolve()
    work = work_dir(instance.data_dir)
    if not work.is_dir():
        return ""
    if keep_clone and _has_waiting_clone(instance.data_dir):
        return ""
    _refuse_files_of_later_release(work)
    has_pg_upgrade_begun = (work / BEGUN_MARK).exists()
    with files.writing(resolved_dir.parent):
        if has_pg_upgrade_begun:
            _kill_pg_upgrade(instance, work)
        if _is_between_renames(resolved_dir, work):
            _move_new_data_in(resolved_dir, work)
        else:
            # Either no rename has happened, or both have. In the second case only the work directory is left to remove.
            _restore_pg_control(resolved_dir)
            discard_new_data(instance.data_dir)
    if not has_pg_upgrade_begun:
        return ""
    major = str(files.known_major(resolved_dir))
    log.warning("an upgrade was cut short: the data are those of PostgreSQL %s, and whole", major)
    return major


def _has_waiting_clone(data_dir: Path) -> bool:
    """Returns whether there is a clone, finished or not, to which this standby has not begun to switch."""
    return read_clone_mark(data_dir) != "" and not (work_dir(data_dir) / _COMPLETE_MARK).exists()


def _refuse_files_of_later_release(work: Path) -> None:
    """Raises ServerError if a later release of pgctl wrote a file here: this release must not repair what that one began."""
    for name in (PREPARED_MARK, BEGUN_MARK, _COMPLETE_MARK, CLONE_MARK, PG_UPGRADE_INPUT_FILE):
        files.read_versioned(work / name)


def _is_between_renames(resolved_dir: Path, work: Path) -> bool:
    """Returns whether the old data directory has been renamed, and the complete new one is not in its place yet."""
    has_complete_new_data = (work / _COMPLETE_MARK).exists() and (work / "data").is_dir()
    return has_complete_new_data and not (resolved_dir / "PG_VERSION").exists()


def _kill_pg_upgrade(instance: Instance, work: Path) -> None:
    """Ends pg_upgrade, which outlives a killed agent, and the servers that it started."""
    leftovers.end_all_in(instance, work)
    postmaster = postmasters.find(instance)
    # Only pg_upgrade starts a server with -b, in binary upgrade mode.
    if postmaster is not None and " -b " in os_processes.title(postmaster.pid):
        postmasters.kill_tree(instance, postmaster)


def _restore_pg_control(resolved_dir: Path) -> None:
    """Renames pg_control back, which pg_upgrade has renamed to keep the old version from starting."""
    control = resolved_dir / files.PG_CONTROL
    renamed = control.with_name("pg_control.old")
    if renamed.exists() and not control.exists():
        renamed.rename(control)
        files.sync_directory(control.parent)


def discard_new_data(data_dir: Path) -> None:
    """Removes the work directory, and the new version's files in tablespaces and in its WAL directory. Raises OSError."""
    work = work_dir(data_dir)
    new_dir = new_data_dir(data_dir)
    # First remove what an unfinished clone has left.
    staging.discard(new_dir, tablespaces(data_dir.resolve()))
    if (new_dir / "PG_VERSION").exists():
        major = files.known_major(new_dir)
        remove_data.remove_linked_files(new_dir)
        for tablespace in tablespaces(data_dir.resolve()):
            for version_dir in tablespace.glob(f"PG_{major}_*"):
                shutil.rmtree(version_dir)
    if work.exists():
        shutil.rmtree(work)


# --- the former version's data ------------------------------------------------------------------------------------------


def former_data_dirs(data_dir: Path) -> list[Path]:
    """Returns the data directories that are kept of former versions, oldest first."""
    return [path for path in files.sibling_directories(data_dir, "pg[0-9][0-9]-*") if (path / "PG_VERSION").is_file()]


def remove_former_data(path: Path) -> None:
    """Removes a former version's data directory, with its WAL and tablespace files elsewhere. Raises ServerError."""
    try:
        remove_data.remove_linked_files(path)
        # Files outside the data directory may have been moved into a directory with the same dated suffix as `path`. Such
        # a directory is pgctl's own, and is empty now. Any other linked directory is the operator's, and stays.
        dated_dirs = [target for _, target in remove_data.linked_directories(path) if target.name.endswith(path.suffix)]
        for dated_dir in dated_dirs:
            dated_dir.rmdir()
        shutil.rmtree(path)
    except OSError as error:
        raise ServerError(f'could not remove "{error.filename}"', detail=error.strerror or str(error)) from error


# --- what else is in a data directory -----------------------------------------------------------------------------------

_NOT_COPIED = re.compile(
    r"\..*|(pg_)?log|.*\.(pid|signal|unfinished|old)|backup_label.*|tablespace_map.*|current_logfiles|core.*"
)
"""Matches what belongs only to the old server, such as `log`, `postmaster.pid`, `standby.signal` and hidden files."""


def copy_extra_files(old: Path, new: Path) -> None:
    """Copies the files that pg_upgrade leaves behind from the `old` data directory to the `new` one. Raises OSError.

    These are the operator's files and pgctl's own: configuration, certificates, the copy of the settings.
    """
    for entry in _extra_files(old, new):
        target = new / entry.name
        if entry.is_dir(follow_symlinks=False):
            shutil.copytree(entry, target, symlinks=True, copy_function=remove_data.link_or_copy)
            continue
        target.unlink(missing_ok=True)
        shutil.copy2(entry, target, follow_symlinks=False)


def _extra_files(old: Path, new: Path) -> Iterator["os.DirEntry[str]"]:
    """Yields the entries of `old` that initdb has not made in `new`, and the configuration files."""
    made_by_initdb = set(os.listdir(new))
    with os.scandir(old) as entries:
        for entry in entries:
            if _NOT_COPIED.fullmatch(entry.name):
                continue
            is_configuration = entry.name.endswith((".conf", ".opts"))
            if is_configuration or entry.name not in made_by_initdb:
                yield entry
