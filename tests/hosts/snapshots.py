"""Keeps the disks of installed clusters in the cache, so that tests in separate runs can start from the same one."""

import fcntl
import hashlib
import inspect
import shutil
import time

_KEPT = 6
"""How many snapshots the cache holds. One takes about a gigabyte."""


def provide(cache, package, variant, make):
    """Returns the directory of the snapshot of this package and variant. If there is none, `make` fills a new one."""
    # A snapshot serves for one day, because a cluster forgets old join tokens.
    digest = hashlib.sha256(repr((variant, inspect.getsource(make), time.strftime("%F"))).encode())
    digest.update(package.read_bytes())
    snapshot = cache / digest.hexdigest()[:16]
    snapshot.mkdir(parents=True, exist_ok=True)
    with open(snapshot / "lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # another run may be making the same one
        snapshot.touch()
        if not (snapshot / "disks").exists():
            _remove_unused(cache)
            shutil.rmtree(snapshot / "partial", ignore_errors=True)
            make(snapshot / "partial")
            (snapshot / "partial").rename(snapshot / "disks")
    return snapshot / "disks"


def _remove_unused(cache):
    for snapshot in sorted(cache.iterdir(), key=lambda each: each.stat().st_mtime)[:-_KEPT]:
        shutil.rmtree(snapshot, ignore_errors=True)
