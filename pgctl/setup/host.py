"""Inspects this host, and carries out the steps. The rest of the package is pure, or talks to other hosts."""

import fcntl
import os
import pwd
import re
import shutil
import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path

from pgctl.config import distribution, machine, privileges
from pgctl.config.layout import Layout
from pgctl.model.values import json_values
from pgctl.primitives import quoting
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import PgctlError, explained
from pgctl.setup.facts import DEBIAN, LOGS, DebianServer, Host
from pgctl.setup.steps import Call, File, Generate, Keep, Step, psql

_UNITS = ("/etc/systemd/system", "/usr/local/lib/systemd/system", "/usr/lib/systemd/system", "/lib/systemd/system")
_FIRST_OF_USERS = 16384
"""The first OID that PostgreSQL gives to users' objects (FirstNormalObjectId)."""
_LONGEST = 120.0
"""Seconds that a command may take: systemd waits 90 for a unit."""


def read(layout: Layout) -> Host:
    """Inspects this host, and changes nothing."""
    programs = [name for name in ("systemctl", "etcd") if shutil.which(name) is None]
    units = [unit for unit in ("pgctl-agent", "pgctl-etcd") if not has_unit(unit)]
    try:
        pwd.getpwnam(layout.owner)
    except KeyError:
        programs.append(layout.owner)
    return Host(
        socket.gethostname().partition(".")[0],
        own_addresses(),
        tuple(machine.versioned_directories()) or tuple(filter(None, (os.path.dirname(shutil.which("postgres") or ""),))),
        tuple(map(_debian_server, sorted(Path(DEBIAN).glob("*/*/postgresql.conf")))),
        (*programs, *units),
        privileges.invoker() == 0,
        etcd_space=free_space(layout.etcd_data) if empty(f"{layout.etcd_data}/member/wal") else None,
        memory=machine.memory(),
        has_log_directory=os.access(LOGS, os.W_OK),
        has_watchdog=os.path.exists("/dev/watchdog") and has_unit("pgctl-watchdog"),
        red_hat=distribution.is_red_hat(),
        kernel=tuple(map(int, re.findall(r"\d+", os.uname().release)[:2])),
    )


def has_unit(name: str) -> bool:
    """Whether systemd has the file of this service."""
    return any(os.path.exists(f"{directory}/{name}.service") for directory in _UNITS)


def free_space(directory: str) -> int:
    """The free bytes on the file system that holds the directory, or will hold it."""
    path = Path(directory)
    return shutil.disk_usage(next(place for place in (path, *path.parents) if os.path.exists(place))).free


def own_addresses() -> tuple[str, ...]:
    """This host's addresses, except those of the loopback and link-local ones."""
    with suppress(PgctlError):
        return tuple(run(("hostname", "--all-ip-addresses"), timeout=10).split())
    return ()


def _debian_server(path: Path) -> DebianServer:
    with explained(f"cannot read {path}"):
        text = path.read_text(encoding="utf-8", errors="replace")

    def setting(name: str) -> str:
        found = re.findall(rf"(?m)^\s*{name}\s*=?\s*(?:'((?:[^'\n]|'')*)'|([^'#\s]+))", text)
        return "".join(found[-1]).replace("''", "'") if found else ""

    name = "/".join(path.parts[-3:-1])
    port = setting("port")
    data = Path(setting("data_directory") or f"/var/lib/postgresql/{name}")
    words = [line.split("#")[0].strip() for line in (text_of(str(path.with_name("start.conf"))) or "").splitlines()]
    starts = next(filter(None, words), "auto") == "auto"
    with privileges.as_root():  # only lists names; a server of another user must not look empty
        used = _used(data)
    return DebianServer(name, int(port) if port.isdigit() else 5432, used, starts, str(data))


def _used(data: Path) -> bool:
    """Whether there is more in a data directory than initdb made: a database, a table, or a tablespace."""
    names = [entry.name for place in ("base", "base/*") for entry in data.glob(f"{place}/*")]
    numbers = [int(found.group()) for name in names if (found := re.match(r"\d+", name))]
    return any(number >= _FIRST_OF_USERS for number in numbers) or any(data.glob("pg_tblspc/*"))


def parameters_of(server: DebianServer, owner: str) -> dict[str, str]:
    """The parameters that the files of a running server set, as they are written there. Raises PgctlError."""
    sql = "select json_object_agg(lower(name), setting order by seqno) from pg_file_settings where name is not null"
    with privileges.as_root():  # for runuser
        found = json_values.fields(json_values.load(run(psql(server, owner, "-Atc", sql))))
    return {name: str(value) for name, value in found.items()}


def text_of(path: str) -> str | None:
    """A file's text; None where there is none. Raises PgctlError for one that cannot be read."""
    try:
        return Path(path).read_text(encoding="utf-8")
    except FileNotFoundError:
        return None
    except (OSError, ValueError) as error:
        raise PgctlError(f"cannot read {path}", detail=str(error)) from error


def required_text(path: str) -> str:
    """A file's text. Raises PgctlError, also if there is no such file."""
    text = text_of(path)
    if text is None:
        raise PgctlError(f"cannot read {path}", detail="there is no such file")
    return text


def empty(directory: str) -> bool:
    """Whether the directory is empty or does not exist."""
    try:
        return not any(Path(directory).iterdir())
    except OSError:
        return True


@contextmanager
def locked(layout: Layout) -> Iterator[None]:
    """Keeps other threads and programs from changing this host's files between a reading and a writing. Not reentrant."""
    with _opened(layout.directory) as directory:
        fcntl.flock(directory, fcntl.LOCK_EX)
        yield


@contextmanager
def _opened(directory: str) -> Iterator[int]:
    with explained(f"cannot open {directory}"):
        number = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield number
    finally:
        os.close(number)


def main_process(unit: str) -> int:
    """The pid of a service; 0 if it does not run. Raises PgctlError."""
    return int(run(("systemctl", "show", "--property", "MainPID", "--value", unit)).strip() or 0)


class Worker:
    """Carries out steps. The files that it writes belong to the owner in `layout`."""

    def __init__(self, layout: Layout) -> None:
        self._owner = layout.owner
        self._directory = layout.directory

    def run(self, steps: Sequence[Step]) -> None:
        """Runs the steps in order. Raises PgctlError for the first that fails; earlier steps are not undone."""
        try:
            with privileges.as_root():
                Path(self._directory).mkdir(mode=0o755, parents=True, exist_ok=True)
                self._give(self._directory)
            for step in steps:
                if isinstance(step, File):
                    self._write(step)
                elif isinstance(step, Keep):
                    self._keep(step)
                elif isinstance(step, Generate):
                    self._generate(step)
                elif isinstance(step, Call):
                    step.run()
                else:
                    with privileges.as_root() if step.root else nullcontext():
                        run(step.words, timeout=None if step.has_own_deadline else _LONGEST)
        except OSError as error:
            raise PgctlError(f"cannot write {error.filename or self._directory}", detail=error.strerror or "") from error

    def _write(self, file: File) -> None:
        if file.keep and os.path.exists(file.path):
            return
        with privileges.as_root() if file.root else nullcontext():
            for directory in reversed(Path(file.path).parents):
                if file.root and not directory.exists():
                    directory.mkdir()
                    directory.chmod(0o755)  # whatever the umask is
            self._replace(file.path, file.text.encode(errors="surrogateescape"), file.mode, root=file.root)

    def _keep(self, step: Keep) -> None:
        original = Path(step.path)
        with privileges.as_root() if step.root else nullcontext():
            if not original.exists():
                return
            content = original.read_bytes()
            copy = Path(step.copy)
            number = 1
            while copy.exists():
                if copy.read_bytes() == content:
                    return
                number += 1
                copy = Path(f"{step.copy}.{number}")
            self._replace(str(copy), content, original.stat().st_mode & 0o777, root=step.root)

    def _replace(self, path: str, content: bytes, mode: int, *, root: bool) -> None:
        """Replaces the file atomically, so that a power failure leaves the old or the new content.

        The new file is created exclusively, so that no link in its place is followed.
        """
        new = Path(f"{path}.new")
        new.unlink(missing_ok=True)
        with open(os.open(new, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as opened:
            os.fchmod(opened.fileno(), mode)
            if not root:
                self._give(opened.fileno())
            opened.write(content)
            opened.flush()
            os.fsync(opened.fileno())
        new.replace(path)
        with _opened(str(new.parent)) as directory:
            os.fsync(directory)

    def _generate(self, step: Generate) -> None:
        """If an interrupted run left only some of the files, all are replaced: a key and its certificate belong together."""
        if all(map(os.path.exists, step.paths)):
            return
        texts = step.make(SystemClock().wall(), *map(required_text, step.reads))
        for path, text in zip(step.paths, texts, strict=True):
            self._write(File(path, text, 0o600 if path.endswith(".key") else 0o644))

    def _give(self, file: str | int) -> None:
        if os.geteuid() == 0:
            os.chown(file, *pwd.getpwnam(self._owner)[2:4])


def run(words: Sequence[str], *, timeout: float | None = _LONGEST, root: bool = False) -> str:
    """Runs a program and returns its output. Raises PgctlError if it fails, is missing, or takes too long.

    With `root` only the program becomes root again, whereas `privileges.as_root` applies to every thread of this process.
    """
    try:
        done = subprocess.run(
            list(words),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=timeout,
            check=False,
            preexec_fn=partial(os.setresuid, 0, 0, 0) if root else None,
            env={"PATH": os.defpath} if root else None,
        )
    except OSError as error:
        raise PgctlError(f'could not execute "{words[0]}"', detail=error.strerror or str(error)) from error
    except subprocess.TimeoutExpired as error:
        raise PgctlError(f"{' '.join(words[:3])} took more than {timeout:.0f} s") from error
    if done.returncode != 0:
        said = quoting.of_program(done.stderr.splitlines())
        raise PgctlError(f"{' '.join(words[:3])} failed", detail=said or f"exit status {done.returncode}")
    return done.stdout
