"""Checks the parameters against this host: the slots in the data directory, and the installed libraries.

A server does not start with fewer slots than it has, without a library that it has to load, or, before PostgreSQL 19, with
a logical slot below wal_level `logical`. Source: PostgreSQL 15, slot.c (RestoreSlotFromDisk), dfmgr.c
(expand_dynamic_library_name).
"""

import struct
from collections.abc import Iterable
from pathlib import Path

from pgctl.model.members.member import RejectedParameter
from pgctl.model.settings import managed_parameters
from pgctl.postgresql import files, version
from pgctl.postgresql.pg_options import Options

_DATABASE = 16 + 64
"""The offset of the database's OID in a slot's state file, after the header and the name. It is 0 for a physical slot."""
PRELOADED = ("shared_preload_libraries", "session_preload_libraries")


def unmet_by_slots(data_dir: Path, options: Options) -> tuple[RejectedParameter, ...]:
    """Parameters that are too low for the existing slots, with the values that those need."""
    slots = _slots(data_dir)
    logical = next((name for name, is_logical in slots if is_logical), "")
    values = {each.name: each.text(options.parameters.get(each.name)) for each in managed_parameters.COMMAND_LINE}
    found = []
    if logical and values["wal_level"] != "logical" and files.known_major(data_dir) < version.DECODING_ON_DEMAND:
        why = f"the logical slot {logical} needs more; drop it first"
        found.append(RejectedParameter("wal_level", values["wal_level"], why, "logical"))
    if len(slots) > int(values["max_replication_slots"]):
        why = f"there are {len(slots)} slots; drop some first"
        found.append(RejectedParameter("max_replication_slots", values["max_replication_slots"], why, str(len(slots))))
    return tuple(found)


def _slots(data_dir: Path) -> list[tuple[str, bool]]:
    """The name of each slot with a readable state file, and whether the slot is logical."""
    found = []
    for path in sorted(data_dir.glob("pg_replslot/*/state")):
        try:
            with path.open("rb") as file:
                head = file.read(_DATABASE + 4)
        except OSError:
            continue
        if len(head) == _DATABASE + 4 and path.parent.suffix != ".tmp":
            found.append((path.parent.name, struct.unpack_from("=I", head, _DATABASE)[0] != 0))
    return found


def missing_libraries(options: Options, search: Iterable[str], library_dir: str) -> tuple[RejectedParameter, ...]:
    """The preload parameters with a missing library; `used` lists the others. `search` is dynamic_library_path."""
    found = []
    for parameter in PRELOADED:
        value = str(options.parameters.get(parameter) or "")
        names = [name.strip().strip('"') for name in value.split(",") if name.strip()]
        absent = [name for name in names if not is_installed(name, search, library_dir)]
        if absent:
            why = f"{' and '.join(absent)} {'is' if len(absent) == 1 else 'are'} not installed on this host"
            found.append(RejectedParameter(parameter, value, why, ",".join(name for name in names if name not in absent)))
    return tuple(found)


def is_installed(name: str, search: Iterable[str], library_dir: str) -> bool:
    """Returns whether the server would find this library. `search` is dynamic_library_path."""
    directories = [""] if "/" in name else [f"{directory}/" for directory in search]
    paths = [f"{directory}{name}".replace("$libdir", library_dir) for directory in directories]
    return any(Path(path + suffix).is_file() for path in paths for suffix in ("", ".so"))
