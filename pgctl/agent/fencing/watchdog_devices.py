"""Operates a watchdog device. The kernel resets the machine if that is not pinged in time; `watchdog` decides when to ping.

Opening a device starts its timer. Closing it without the magic character leaves the timer running, as it should when a
process dies. Source: the kernel's Documentation/watchdog/watchdog-api.rst. The ioctl numbers are those of x86, ARM, RISC-V
and s390; elsewhere the ioctls fail, and the device counts as unusable.
"""

import fcntl
import os
import struct

_GETSUPPORT = 0x80285700
_KEEPALIVE = 0x80045705
_SETTIMEOUT = 0xC0045706
_INFO = struct.Struct("II32s")
"""This is the kernel's `struct watchdog_info`: the options, the firmware's version and the device's identity."""
_MAGIC_CLOSE = 0x0100
"""A device with this option stops its timer if the magic character was written before it is closed."""
MAGIC = b"V"


class LinuxDevice:
    """A device of the kernel. All methods raise OSError."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._file = -1

    def unusable_reason(self) -> str | None:
        """Returns why the device cannot be opened, as far as is known without starting its timer, or None."""
        if not os.path.exists(self._path):
            return f"{self._path} does not exist"
        return None if os.access(self._path, os.W_OK) else f"{self._path} may not be written by this user"

    def open(self) -> None:
        self._file = os.open(self._path, os.O_WRONLY | os.O_CLOEXEC)

    def set_timeout(self, seconds: int) -> int:
        """Sets the timeout and restarts the timer. Returns the seconds that the device accepted, which may differ."""
        answer = fcntl.ioctl(self._file, _SETTIMEOUT, struct.pack("i", seconds))
        fcntl.ioctl(self._file, _KEEPALIVE, struct.pack("i", 0))
        return int(struct.unpack("i", answer)[0])

    def ping(self) -> None:
        fcntl.ioctl(self._file, _KEEPALIVE, struct.pack("i", 0))

    def close(self) -> bool:
        """Stops the timer. Returns False if this device cannot be stopped; it was then pinged once more."""
        options = _INFO.unpack(fcntl.ioctl(self._file, _GETSUPPORT, bytes(_INFO.size)))[0]
        os.write(self._file, MAGIC)
        self.abandon()
        return bool(options & _MAGIC_CLOSE)

    def abandon(self) -> None:
        """Closes the file and leaves the timer running."""
        file = self._file
        self._file = -1
        if file >= 0:
            os.close(file)


class FileDevice(LinuxDevice):
    """A file instead of a device (`watchdog.driver: testing`). It gets one line for each call.

    The test plays the kernel. The timer runs from the file's last change for the last `timeout`, unless the file ends with
    the magic character.
    """

    def open(self) -> None:
        self._file = os.open(self._path, os.O_WRONLY | os.O_APPEND | os.O_CLOEXEC)
        os.write(self._file, b"open\n")

    def set_timeout(self, seconds: int) -> int:
        os.write(self._file, f"timeout {seconds}\n".encode())
        return seconds

    def ping(self) -> None:
        os.write(self._file, b"ping\n")

    def close(self) -> bool:
        os.write(self._file, MAGIC)
        self.abandon()
        return True
