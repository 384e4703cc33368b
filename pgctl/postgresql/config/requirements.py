"""Checks the parameters against this host: the slots in the data directory, and the installed libraries.

A server does not start with fewer slots than it has, without a library that it has to load, or, before PostgreSQL 19, with
a logical slot below wal_level `logical`. Source: PostgreSQL 15, slot.c (RestoreSlotFromDisk), dfmgr.c
(expand_dynamic_library_name).
"""

import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from pgctl.model.members.member import RejectedParameter
from pgctl.model.settings import managed_parameters
from pgctl.postgresql import files, version
from pgctl.postgresql.pg_options import Options

_DATABASE_OID_OFFSET = 16 + 64
"""The offset of the database's OID in a slot's state file, after the header and the name. It is 0 for a physical slot."""
PRELOADED = ("shared_preload_libraries", "session_preload_libraries")


def unmet_by_slots(data_dir: Path, options: Options) -> tuple[RejectedParameter, ...]:
    """Returns the parameters that are too low for the existing slots, with the values that the slots need."""
    slots = _slot_names(data_dir)
    values = {
        parameter.name: parameter.text(options.parameters.get(parameter.name))
        for parameter in managed_parameters.COMMAND_LINE
    }
    rejected = []
    forbids_decoding = values["wal_level"] != "logical" and files.known_major(data_dir) < version.DECODING_ON_DEMAND
    if forbids_decoding and (logical_slot := next((name for name in slots if _is_logical(data_dir, name)), "")):
        reason = f"the logical slot {logical_slot} needs more; drop it first"
        rejected.append(RejectedParameter("wal_level", values["wal_level"], reason, "logical"))
    if len(slots) > int(values["max_replication_slots"]):
        reason = f"there are {len(slots)} slots; drop some first"
        rejected.append(RejectedParameter("max_replication_slots", values["max_replication_slots"], reason, str(len(slots))))
    return tuple(rejected)


def _slot_names(data_dir: Path) -> list[str]:
    """Returns the slots' names, sorted. A directory `<slot>.tmp` is being created or dropped, and a start removes it."""
    with suppress(OSError), os.scandir(data_dir / "pg_replslot") as entries:
        return sorted(entry.name for entry in entries if entry.is_dir() and not entry.name.endswith(".tmp"))
    return []


def _is_logical(data_dir: Path, slot: str) -> bool:
    """Returns whether the slot's state file names a database. Writes may wait for a thousand of these, so it avoids Path."""
    with suppress(OSError), open(f"{data_dir}/pg_replslot/{slot}/state", "rb", buffering=0) as file:
        return any(os.pread(file.fileno(), 4, _DATABASE_OID_OFFSET))
    return False


def missing_libraries(options: Options, search_path: Iterable[str], library_dir: str) -> tuple[RejectedParameter, ...]:
    """Returns the preload parameters that name a missing library. The `used` value of each lists its other libraries.

    `search_path` has the directories of dynamic_library_path, and `library_dir` is what `$libdir` stands for.
    """
    rejected = []
    for parameter in PRELOADED:
        value = str(options.parameters.get(parameter) or "")
        names = [name.strip().strip('"') for name in value.split(",") if name.strip()]
        missing = [name for name in names if not is_installed(name, search_path, library_dir)]
        if missing:
            reason = f"{' and '.join(missing)} {'is' if len(missing) == 1 else 'are'} not installed on this host"
            rejected.append(
                RejectedParameter(parameter, value, reason, ",".join(name for name in names if name not in missing))
            )
    return tuple(rejected)


def is_installed(name: str, search_path: Iterable[str], library_dir: str) -> bool:
    """Returns whether the server would find this library. `search_path` is dynamic_library_path."""
    # A name with a slash is a path, and is not searched for.
    directories = [""] if "/" in name else [f"{directory}/" for directory in search_path]
    paths = [f"{directory}{name}".replace("$libdir", library_dir) for directory in directories]
    return any(Path(path + suffix).is_file() for path in paths for suffix in ("", ".so"))
