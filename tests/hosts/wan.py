"""Delays the packets that the router passes between the two networks by 15 ms each way. It runs where the clients do.

Not every kernel has netem, so the packets take a detour through a tun device.
"""

import fcntl
import os
import select
import struct
import subprocess
import time
from collections import deque
from contextlib import suppress

DELAY = 0.015
_TUNSETIFF = 0x400454CA
_TUN_WITHOUT_HEADER = 0x1001
_DETOUR = """
ip link set wan up txqueuelen 20000
sysctl -qw net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.wan.rp_filter=0
ip route add default dev wan table 77
ip rule add pref 32000 iif br0 table 77
ip rule add pref 32001 iif br1 table 77
"""


def main():
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, _TUNSETIFF, struct.pack("16sH", b"wan", _TUN_WITHOUT_HEADER))
    subprocess.run(["sh", "-ec", _DETOUR], check=True)
    waiting = deque()
    while True:
        select.select([device], [], [], max(0, waiting[0][0] - time.monotonic()) if waiting else None)
        with suppress(BlockingIOError):
            for _ in range(200):
                waiting.append((time.monotonic() + DELAY, os.read(device, 2000)))
        while waiting and waiting[0][0] <= time.monotonic():
            with suppress(OSError):  # the packet is lost, as on a real link
                os.write(device, waiting.popleft()[1])


if __name__ == "__main__":
    main()
