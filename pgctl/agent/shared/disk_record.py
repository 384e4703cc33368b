"""Provides what the binary records in the run directory have in common: a checksum, and the ID of the host's boot.

A record has a fixed size and is written by one pwrite into an allocated block, so a full disk cannot stop it. A record that
is torn or from another boot is ignored. The fence process imports this module, so it imports nothing of pgctl and little
else.
"""

import binascii
import os
import struct

SECOND = 10**9
"""Records hold nanoseconds of CLOCK_BOOTTIME."""


def with_checksum(body: bytes) -> bytes:
    """Returns the body of a record with its CRC-32 appended."""
    return body + struct.pack("<I", binascii.crc32(body))


def read(descriptor: int, size: int, offset: int = 0) -> bytes:
    """Returns the body of a record, which has `size` bytes. It is empty if the record is torn or was never written."""
    record = os.pread(descriptor, size + 4, offset)
    return record[:size] if record == with_checksum(record[:size]) else b""


def boot_id() -> bytes:
    """Returns 16 bytes that differ after each boot, or zeros if the kernel does not provide them."""
    try:
        with open("/proc/sys/kernel/random/boot_id", "rb") as file:
            return bytes.fromhex(file.read().decode().strip().replace("-", ""))[:16]
    except (OSError, ValueError):
        return bytes(16)
