"""Drops root's privileges before pgctl uses a file that another user controls.

Root must not execute, write or follow what a less privileged user controls, so the process becomes that user first.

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
"""The id of the group `nogroup`, for a user who is not in /etc/passwd."""
_MAX_LINKS = 40
"""The most symbolic links that Linux follows in one path."""
LIBPQ_FILES = {"PGPASSFILE": "~/.pgpass", "PGSERVICEFILE": "~/.pg_service.conf"}
"""The variables that name libpq's password file and service file, each with the file's default path."""


class _User(NamedTuple):
    uid: int
    gid: int
    groups: list[int]
    variables: Mapping[str, str]


class _Process:
    """The state of this module. Like the user ids of the process, it is global."""

    root: _User | None = None
    """Root's ids and variables, if root has started the program and the protection is on."""
    reason = ""
    """A sentence that says which user root has become, and why. It is empty while the process has become no other user."""
    keeps_login = False
    """Whether libpq is to keep root's role, password file and service file when root becomes another user."""


def enable_protection() -> None:
    """Turns the protection on if root has started this program."""
    if os.getuid() == 0:
        variables = {name: os.environ[name] for name in ("HOME", "USER", "LOGNAME") if name in os.environ}
        _Process.root = _User(uid=0, gid=os.getgid(), groups=os.getgroups(), variables=variables)


def invoking_uid() -> int:
    """Returns the user who started the program."""
    return 0 if _Process.root else os.getuid()


def sudo_user() -> str:
    """Returns the name of the person who has started the program through sudo, or "" if there is none."""
    name = os.environ.get("SUDO_USER", "")
    return name if name.isascii() and name.isprintable() else ""  # it is sent in an HTTP header


def are_dropped() -> bool:
    """Returns whether root has become another user."""
    return bool(_Process.reason)


def hint(error: PgctlError) -> str:
    """Returns the error's hint. If a permission was denied, the hint first says which user root has become, and why."""
    return f"{_Process.reason} {error.hint}".strip() if "Permission denied" in str(error) else error.hint


def act_for(*paths: str) -> None:
    """Makes root permanently become the user who controls these paths, if any. Raises ConfigError for several users.

    It does nothing if root has become another user already.
    """
    if is_root() and (controller := _sole_controller(paths)):
        uid, path = controller
        login_variables = _copy_libpq_login(uid) if _Process.keeps_login else {}
        _become(uid, path, keep_root=False)
        os.environ.update(login_variables)
        if os.path.isabs(path):  # a relative path still needs the working directory
            _leave_inaccessible_directory()


@contextmanager
def acting_for(path: str) -> Iterator[None]:
    """Does what `act_for` does, but only inside the block. The block must not load code that the path names."""
    controller = _sole_controller((path,)) if is_root() else None
    try:
        if controller:
            _become(*controller, keep_root=True)
        yield
    finally:
        if controller and _Process.root:
            _switch_user(_Process.root, keep_root=True)
            _Process.reason = ""


def act_as(name: str, path: str, *, keep_root: bool) -> None:
    """Makes root become the user `name`, if that user exists. `path` is named in messages as the reason.

    With `keep_root`, root stays the process's saved user id, so that `as_root` can return to it.
    """
    _, _, saved_uid = os.getresuid()
    if _Process.root and saved_uid == 0:
        with suppress(KeyError):
            _become(pwd.getpwnam(name).pw_uid, path, keep_root=keep_root)
            _leave_inaccessible_directory()


@contextmanager
def as_root() -> Iterator[None]:
    """Becomes root again inside the block, if `act_as` has kept that possible.

    The block must not use files or programs that another user controls.
    """
    uid, _, saved_uid = os.getresuid()
    can_return_to_root = uid != 0 and saved_uid == 0
    if _Process.root is None or not can_return_to_root:
        yield
        return
    _switch_user(_Process.root, keep_root=True)
    try:
        yield
    finally:
        _switch_user(_user(uid), keep_root=True)


def keep_login() -> None:
    """Makes libpq in this process keep root's role, password file and service file after a later `act_for`."""
    _Process.keeps_login = True


def nearest_existing(path: str) -> str:
    """Returns the path, or else the nearest directory above it that exists. It is for a file that may be created later."""
    if not path.startswith("/"):
        path = os.path.join(os.getcwd(), os.path.expanduser(path))
    while not os.path.lexists(path):
        path = os.path.dirname(path)
    return path


def controllers(path: str) -> set[int]:
    """Returns the users other than root who can change what `path` leads to, or its content.

    It walks the path name by name and follows symbolic links, as the kernel does.
    """
    absolute_path = path if path.startswith("/") else f"{os.getcwd()}/{path}"
    remaining_names = absolute_path.split("/")
    directory = "/"
    links_followed = 0
    writers = _writers(directory)
    while remaining_names:
        entry = os.path.normpath(os.path.join(directory, remaining_names.pop(0)))
        try:
            writers |= _writers(entry)
            link_target = os.readlink(entry) if os.path.islink(entry) else ""
        except OSError:  # the entry does not exist, so the walk ends here
            if os.stat(directory).st_mode & stat.S_ISVTX:  # in a directory such as /tmp, anybody can create the entry
                writers.add(ANYBODY)
            break
        if not link_target:
            directory = entry
            continue
        links_followed += 1
        if links_followed > _MAX_LINKS:
            break
        remaining_names = link_target.split("/") + remaining_names
        if link_target.startswith("/"):
            directory = "/"
    return {uid for uid in writers if uid == ANYBODY or (uid != 0 and _is_mapped(uid))}


def _writers(path: str) -> set[int]:
    """Returns the users who can write this one file or directory.

    If another user than root owns it, only the owner counts: with whom that user shares it is their own decision.
    """
    status = os.lstat(path)
    # In a sticky directory others cannot replace an existing entry, whatever the mode allows.
    is_plain_directory = stat.S_ISDIR(status.st_mode) and not status.st_mode & stat.S_ISVTX
    mode_applies = stat.S_ISREG(status.st_mode) or is_plain_directory
    is_shared = mode_applies and status.st_mode & (stat.S_IWGRP | stat.S_IWOTH)
    if status.st_uid != 0 or not is_shared or _is_mounted_read_only(path):
        return {status.st_uid}
    # Root owns it, and the mode lets others write it. An access control list is not read: it could name any user.
    with suppress(OSError):
        if "system.posix_acl_access" in os.listxattr(path):
            return {ANYBODY}
    return {ANYBODY} if status.st_mode & stat.S_IWOTH else _group_members(status.st_gid)


def _is_mounted_read_only(path: str) -> bool:
    return bool(os.statvfs(path).f_flag & os.ST_RDONLY)


def _group_members(gid: int) -> set[int]:
    names: list[str] = []
    with suppress(KeyError):
        names = grp.getgrgid(gid).gr_mem
    return {user.pw_uid for user in pwd.getpwall() if user.pw_gid == gid or user.pw_name in names}


def _is_mapped(uid: int) -> bool:
    """Returns whether the user exists in this user namespace. The host's root may appear as an unmapped user in one."""
    with suppress(OSError), open("/proc/self/uid_map", encoding="ascii") as file:
        # Each line maps a range of ids: its first id in this namespace, its first id outside, and its length.
        id_ranges = map(str.split, file)
        return any(int(first_id) <= uid < int(first_id) + int(length) for first_id, _, length in id_ranges)
    return True


def is_root() -> bool:
    """Returns whether the protection is on, and root has not become another user yet."""
    return _Process.root is not None and os.geteuid() == 0


def _sole_controller(paths: tuple[str, ...]) -> tuple[int, str] | None:
    """Returns the one user who controls any of the paths, with such a path, or None if only root controls them.

    Raises ConfigError if there are several such users. `ANYBODY` is ignored if a particular user controls a path too, since
    the process then gives up root anyway. `ANYBODY` alone is an error, because it names no user to become.
    """
    path_by_uid = {uid: path for path in paths for uid in controllers(path)}
    named_users = {uid: path for uid, path in path_by_uid.items() if uid != ANYBODY}
    users = named_users or path_by_uid
    if len(users) > 1 or ANYBODY in users:
        raise ConfigError(
            "root does not use files that several other users can change",
            detail="; ".join(f"{_user_name(uid)} can change {path}" for uid, path in sorted(users.items())),
            hint="Run the command as one of them, with `sudo -u NAME`, or make the files and their directories writable "
            "for one user only.",
        )
    return next(iter(users.items()), None)


def _user_name(uid: int) -> str:
    return "every user" if uid == ANYBODY else _user(uid).variables["USER"]


def _user(uid: int) -> _User:
    try:
        name, _, _, gid, _, home, _ = pwd.getpwuid(uid)
    except KeyError:
        name = str(uid)
        gid = _NO_GROUP
        home = "/nonexistent"
    return _User(uid, gid, groups=os.getgrouplist(name, gid), variables={"HOME": home, "USER": name, "LOGNAME": name})


def _become(uid: int, path: str, *, keep_root: bool) -> None:
    """Becomes the user who controls `path`, and records the reason. Raises ConfigError if the system does not allow it."""
    name = _user_name(uid)
    with (
        explained(f"cannot become {name}, who can change {path}", hint=f"Run the command as {name}.", kind=ConfigError),
        _keeping_imports(),
    ):
        _switch_user(_user(uid), keep_root=keep_root)
    _Process.reason = f"Root runs this as {name}, who can change {path}."


def _switch_user(user: _User, *, keep_root: bool) -> None:
    """Sets the process's ids and variables to those of the user. With `keep_root`, the saved user id stays root's.

    The real ids are set too, because the permission to send signals depends on them. A program that is executed never
    inherits the saved id.
    """
    os.setresuid(0, 0, 0)  # only root may set the groups
    os.setgroups(user.groups)
    os.setresgid(user.gid, user.gid, user.gid)
    os.setresuid(user.uid, user.uid, 0 if keep_root else user.uid)
    os.environ.update(user.variables)


def _leave_inaccessible_directory() -> None:
    """Leaves a working directory that the user may not enter, such as /root. PostgreSQL's binaries complain of one."""
    if not os.access(".", os.X_OK):
        os.chdir("/")


@contextmanager
def _keeping_imports() -> Iterator[None]:
    """Keeps modules importable that the new user cannot reach by their path, as in a checkout below /root.

    Before the block it opens every directory that imports search. Those that are out of reach after the block are then
    searched through their descriptors.
    """
    # Imports search `sys.path`, and the `__path__` of each package that is loaded.
    package_paths = (getattr(module, "__dict__", {}).get("__path__") for module in list(sys.modules.values()))
    search_lists = [paths for paths in (sys.path, *package_paths) if isinstance(paths, list)]
    searched_paths = set().union(*search_lists)
    descriptors = {path: os.open(path, os.O_PATH) for path in searched_paths if os.path.isdir(path)}
    yield
    still_reachable = [path for path in descriptors if os.path.isdir(path)]
    for path in still_reachable:
        os.close(descriptors.pop(path))
    for paths in search_lists:
        paths[:] = [f"/proc/self/fd/{descriptors[path]}" if path in descriptors else path for path in paths]


def _copy_libpq_login(uid: int) -> dict[str, str]:
    """Copies root's password file and service file for the user, and returns the variables that lead libpq to the copies.

    The copies are in memory that no other process can open.
    """
    variables = {"PGUSER": os.environ.get("PGUSER") or _user_name(0)}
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
