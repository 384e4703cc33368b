"""What the records in the run directory have in common: a checksum, and the boot they were written in.

A record has a fixed size and is written by one pwrite into an allocated block, so a full disk cannot stop it. A record that
is torn or from another boot is ignored. The fence process imports this module, so it imports nothing of pgctl and little
else.
"""

import binascii
import os
import struct

SECOND = 10**9
"""Records hold nanoseconds of CLOCK_BOOTTIME."""


def sealed(body: bytes) -> bytes:
    """A record with its checksum behind it."""
    return body + struct.pack("<I", binascii.crc32(body))


def read(file: int, size: int, at: int = 0) -> bytes:
    """A record of this size, without its checksum; empty when it is torn or blank."""
    record = os.pread(file, size + 4, at)
    return record[:size] if record == sealed(record[:size]) else b""


def boot_id() -> bytes:
    """16 bytes that differ after each boot; zeros if the kernel does not provide them."""
    try:
        with open("/proc/sys/kernel/random/boot_id", "rb") as file:
            return bytes.fromhex(file.read().decode().strip().replace("-", ""))[:16]
    except (OSError, ValueError):
        return bytes(16)
