"""Which memory settings a host cannot hold. PostgreSQL accepts them, and fails at its next start or in a query. Pure."""

from collections.abc import Iterator, Mapping
from contextlib import suppress

from pgctl.model.members.member import RejectedParameter
from pgctl.primitives.units import parse_bytes, show_bytes

_BYTES_PER_UNIT = {
    "shared_buffers": 8192, "temp_buffers": 8192, "wal_buffers": 8192, "min_dynamic_shared_memory": 1024**2,
    "work_mem": 1024, "maintenance_work_mem": 1024, "autovacuum_work_mem": 1024, "logical_decoding_work_mem": 1024,
}  # fmt: skip
"""For each memory parameter, the bytes that PostgreSQL takes a number without a unit to mean."""
_USABLE_SHARE = 0.9
"""The system and the server's processes need the rest."""


def too_large(parameters: Mapping[str, object], memory: int) -> Iterator[RejectedParameter]:
    """Yields each parameter that alone takes more than a host with `memory` bytes can give. 0 means unknown."""
    for name, value in parameters.items():
        unit = _BYTES_PER_UNIT.get(name.lower(), 0)
        if not memory or not unit:
            continue
        text = str(value).strip()
        with suppress(ValueError):  # the server itself reports a value that is no size
            size = parse_bytes(text) * (1 if text[-1:].isalpha() else unit)
            if size > memory * _USABLE_SHARE:
                yield RejectedParameter(name, text, f"too large for a host with {show_bytes(memory)} of memory")
