"""Root must not execute, write or follow what a less privileged user controls. So it becomes that user first.

A user controls a path if they can replace or write any part of it: a directory, a link, or the file. What only root
controls cannot change between the check and its use. Otherwise the process becomes the user, and the kernel makes every
later check, also for the files and programs that the first file names.

Nothing here has an effect before `enable_protection` was called by root, so a program that imports pgctl keeps its user.
"""

import grp
import os
import pwd
import stat
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import NamedTuple

from pgctl.primitives import linux
from pgctl.primitives.errors import ConfigError, PgctlError, explained

ANYBODY = -1
"""Stands for all users among the controllers of a path."""
_NO_GROUP = 65534
_MOST_LINKS = 40
LIBPQ_FILES = {"PGPASSFILE": "~/.pgpass", "PGSERVICEFILE": "~/.pg_service.conf"}


class _User(NamedTuple):
    uid: int
    gid: int
    groups: list[int]
    variables: Mapping[str, str]


class _Process:
    """What this process was and is. Like its user ids, it is global."""

    root: _User | None = None
    """Set if root has started the program."""
    reason = ""
    keeps_login = False


def enable_protection() -> None:
    """Turns the protection on if root has started this program."""
    if os.getuid() == 0:
        variables = {name: os.environ[name] for name in ("HOME", "USER", "LOGNAME") if name in os.environ}
        _Process.root = _User(0, os.getgid(), os.getgroups(), variables)


def invoking_uid() -> int:
    """The user who started the program."""
    return 0 if _Process.root else os.getuid()


def are_dropped() -> bool:
    """Whether root has become another user."""
    return bool(_Process.reason)


def hint(error: PgctlError) -> str:
    """The error's hint. If a permission is lacking, it says whom root has become and why."""
    return f"{_Process.reason} {error.hint}".strip() if "Permission denied" in str(error) else error.hint


def act_for(*paths: str) -> None:
    """Permanently becomes the user who controls these paths, if any. Raises ConfigError if there are several."""
    if is_root() and (found := _controller(paths)):
        uid, path = found
        lent = _lend_login(uid) if _Process.keeps_login else {}
        _become(uid, path, keep_root=False)
        os.environ.update(lent)
        if os.path.isabs(path):
            _leave_closed_directory()


@contextmanager
def acting_for(path: str) -> Iterator[None]:
    """As `act_for`, but only inside the block, which must not load code that the path names."""
    found = _controller((path,)) if is_root() else None
    try:
        if found:
            _become(*found, keep_root=True)
        yield
    finally:
        if found and _Process.root:
            _switch(_Process.root, keep_root=True)
            _Process.reason = ""


def act_as(name: str, path: str, *, keep_root: bool) -> None:
    """Becomes the user who is to own `path`, if that user exists. With `keep_root`, `as_root` remains possible."""
    if _Process.root and os.getresuid()[2] == 0:
        with suppress(KeyError):
            _become(pwd.getpwnam(name).pw_uid, path, keep_root=keep_root)
            _leave_closed_directory()


@contextmanager
def as_root() -> Iterator[None]:
    """Is root again inside the block, if `act_as` has kept that possible. No other user may choose what the block does."""
    uid, _, saved = os.getresuid()
    if _Process.root is None or uid == 0 or saved != 0:
        yield
        return
    _switch(_Process.root, keep_root=True)
    try:
        yield
    finally:
        _switch(_user(uid), keep_root=True)


def keep_login() -> None:
    """Has libpq in this process keep root's role, password file and service file after a later `act_for`."""
    _Process.keeps_login = True


def nearest_existing(path: str) -> str:
    """The path, or the nearest directory above it that exists: for a file that may be created later."""
    path = os.path.join(os.getcwd(), os.path.expanduser(path)) if path[:1] != "/" else path
    while not os.path.lexists(path):
        path = os.path.dirname(path)
    return path


def controllers(path: str) -> set[int]:
    """The users other than root who can change what `path` leads to, or its content."""
    place = "/"
    links = 0
    names = (path if path[:1] == "/" else f"{os.getcwd()}/{path}").split("/")
    found = _writers(place)
    while names:
        entry = os.path.normpath(os.path.join(place, names.pop(0)))
        try:
            found |= _writers(entry)
            target = os.readlink(entry) if os.path.islink(entry) else ""
        except OSError:  # in a directory such as /tmp, anybody can create it
            found |= {ANYBODY} if os.stat(place).st_mode & stat.S_ISVTX else set()
            break
        links += bool(target)
        if links > _MOST_LINKS:
            break
        if target:
            names[:0] = target.split("/")
        place = "/" if target[:1] == "/" else place if target else entry
    return {uid for uid in found if uid == ANYBODY or (uid != 0 and _is_mapped(uid))}


def _writers(path: str) -> set[int]:
    """Who can write this one entry. In a sticky directory others cannot replace what exists."""
    status = os.lstat(path)
    is_open = stat.S_ISREG(status.st_mode) or (stat.S_ISDIR(status.st_mode) and not status.st_mode & stat.S_ISVTX)
    if status.st_uid != 0 or not is_open or not status.st_mode & 0o022 or os.statvfs(path).f_flag & os.ST_RDONLY:
        return {status.st_uid}  # with whom another user shares a file is that user's decision
    with suppress(OSError):
        if "system.posix_acl_access" in os.listxattr(path):
            return {ANYBODY}
    return {ANYBODY} if status.st_mode & stat.S_IWOTH else _members(status.st_gid)


def _members(gid: int) -> set[int]:
    names: list[str] = []
    with suppress(KeyError):
        names = grp.getgrgid(gid).gr_mem
    return {user.pw_uid for user in pwd.getpwall() if user.pw_gid == gid or user.pw_name in names}


def _is_mapped(uid: int) -> bool:
    """Whether the user exists in this user namespace. The files of the host's root look like nobody's in one."""
    with suppress(OSError), open("/proc/self/uid_map", encoding="ascii") as file:
        return any(int(first) <= uid < int(first) + int(count) for first, _, count in map(str.split, file))
    return True


def is_root() -> bool:
    """Whether the protection is on, and root has not become another user yet."""
    return _Process.root is not None and os.geteuid() == 0


def _controller(paths: tuple[str, ...]) -> tuple[int, str] | None:
    """The one user who controls any of the paths, with such a path. Raises ConfigError if there are several."""
    found = {uid: path for path in paths for uid in controllers(path)}
    users = {uid: path for uid, path in found.items() if uid != ANYBODY} or found
    if len(users) > 1 or ANYBODY in users:
        raise ConfigError(
            "root does not use files that several other users can change",
            detail="; ".join(f"{_name(uid)} can change {path}" for uid, path in sorted(users.items())),
            hint="Run the command as one of them, with `sudo -u NAME`, or make the files and their directories writable "
            "for one user only.",
        )
    return next(iter(users.items()), None)


def _name(uid: int) -> str:
    return "every user" if uid == ANYBODY else _user(uid).variables["USER"]


def _user(uid: int) -> _User:
    try:
        name, _, _, gid, _, home, _ = pwd.getpwuid(uid)
    except KeyError:
        name, gid, home = str(uid), _NO_GROUP, "/nonexistent"
    return _User(uid, gid, os.getgrouplist(name, gid), {"HOME": home, "USER": name, "LOGNAME": name})


def _become(uid: int, path: str, *, keep_root: bool) -> None:
    """Raises ConfigError if the system does not allow it."""
    name = _name(uid)
    with (
        explained(f"cannot become {name}, who can change {path}", hint=f"Run the command as {name}.", kind=ConfigError),
        _keeping_imports(),
    ):
        _switch(_user(uid), keep_root=keep_root)
    _Process.reason = f"Root runs this as {name}, who can change {path}."


def _switch(user: _User, *, keep_root: bool) -> None:
    """Sets the real ids too, which signals go by. A program that is executed never inherits the saved one."""
    os.setresuid(0, 0, 0)
    os.setgroups(user.groups)
    os.setresgid(user.gid, user.gid, user.gid)
    os.setresuid(user.uid, user.uid, 0 if keep_root else user.uid)
    os.environ.update(user.variables)


def _leave_closed_directory() -> None:
    """PostgreSQL's binaries complain of a working directory that they may not enter, such as /root."""
    if not os.access(".", os.X_OK):
        os.chdir("/")


@contextmanager
def _keeping_imports() -> Iterator[None]:
    """Keeps modules importable that the new user cannot reach by their path, as in a checkout below /root."""
    packages = (getattr(module, "__dict__", {}).get("__path__") for module in list(sys.modules.values()))
    searched = [paths for paths in (sys.path, *packages) if isinstance(paths, list)]
    opened = {path: os.open(path, os.O_PATH) for path in set().union(*searched) if os.path.isdir(path)}
    yield
    for path in [path for path in opened if os.path.isdir(path)]:
        os.close(opened.pop(path))
    for paths in searched:
        paths[:] = [f"/proc/self/fd/{opened[path]}" if path in opened else path for path in paths]


def _lend_login(uid: int) -> dict[str, str]:
    """The variables that lead libpq to copies of root's files. They are in memory that no other process can open."""
    variables = {"PGUSER": os.environ.get("PGUSER") or _name(0)}
    for name, default in LIBPQ_FILES.items():
        path = os.environ.get(name) or os.path.expanduser(default)
        if os.path.isfile(path) and not controllers(path):
            copy = linux.memfd_create(name)
            with open(path, "rb") as file:
                os.write(copy, file.read())
            os.fchmod(copy, 0o600)
            os.fchown(copy, uid, -1)
            variables[name] = f"/proc/self/fd/{copy}"
    return variables
