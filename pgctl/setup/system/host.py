"""Reads the files of this host, runs its programs, and carries out the steps of a setup (`Worker`)."""

import fcntl
import math
import os
import pwd
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path

from pgctl.config import privileges
from pgctl.config.layout import Layout
from pgctl.primitives import quoting
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import OutcomeUnknown, PgctlError, explained
from pgctl.primitives.units import Seconds
from pgctl.setup.system.outlet import THIS_HOST, UNRECORDED, Outlet
from pgctl.setup.system.steps import Call, Command, File, Generate, SaveCopy, Step

SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""Where systemd looks for programs. Red Hat's sudo leaves /usr/local out."""
_COMMAND_TIMEOUT = 120.0
"""Seconds that a command may take. That is more than the 90 for which systemd waits for a unit."""
_LOCK_TIMEOUT = 30.0
_LOCK_INTERVAL = Seconds(0.02)


class TookTooLong(PgctlError):
    """A program was killed, because its time was up."""


def has_systemd() -> bool:
    return os.path.isdir("/run/systemd/system")


def version_of(program: str, option: str) -> str | None:
    """Returns the version that a program prints for this option: None if it is not installed, and empty if it fails."""
    path = shutil.which(program, path=SYSTEM_PATH)
    if path is None:
        # A program that was named by its path counts as failing, since installing a package would not provide it.
        return "" if os.path.isabs(program) else None
    with suppress(PgctlError):
        if version := re.search(r"\d+(\.\d+)*", run((path, option))):
            return version[0]
    return ""


def succeeds(command: Sequence[str]) -> bool:
    """Runs a command of the system as root, if that is possible, and returns whether it has succeeded."""
    with suppress(PgctlError), privileges.as_root():
        run(command)
        return True
    return False


def free_space(directory: str) -> int:
    """Returns the free bytes on the file system that holds the directory, or will hold it."""
    path = Path(directory)
    return shutil.disk_usage(next(ancestor for ancestor in (path, *path.parents) if os.path.exists(ancestor))).free


def own_addresses() -> tuple[str, ...]:
    """Returns this host's addresses, except the loopback and link-local ones."""
    with suppress(PgctlError):
        return tuple(run(("hostname", "--all-ip-addresses"), timeout=10).split())
    return ()


def text_of(path: str) -> str | None:
    """Returns the text of a file, or None if it does not exist. Raises PgctlError if it cannot be read."""
    try:
        return Path(path).read_text(encoding="utf-8")
    except FileNotFoundError:
        return None
    except (OSError, ValueError) as error:
        raise PgctlError(f"cannot read {path}", detail=str(error)) from error


def required_text(path: str) -> str:
    """Returns the text of a file. Raises PgctlError, also if there is no such file."""
    text = text_of(path)
    if text is None:
        raise PgctlError(f"cannot read {path}", detail="there is no such file")
    return text


def is_empty(directory: str) -> bool:
    """Returns whether the directory is empty. One that is missing or cannot be listed counts as empty."""
    try:
        return not any(Path(directory).iterdir())
    except OSError:
        return True


@contextmanager
def locked(layout: Layout) -> Iterator[None]:
    """Locks pgctl's directory, so that no other thread or process changes a file while it is edited. Not reentrant.

    Raises PgctlError if another holder keeps the lock, as a command does that was suspended.
    """
    clock = SystemClock()
    deadline = clock.now() + _LOCK_TIMEOUT
    with _open_directory(layout.directory) as directory:
        while not _try_lock(directory):
            if clock.now() >= deadline:
                raise PgctlError(
                    f"{layout.directory} is locked, and was not released within {_LOCK_TIMEOUT:g} s",
                    hint="`lslocks` names the process that holds the lock. Let it continue or end it, and try again.",
                )
            clock.sleep(_LOCK_INTERVAL)
        yield


def _try_lock(descriptor: int) -> bool:
    with suppress(BlockingIOError):
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        return True
    return False


@contextmanager
def _open_directory(directory: str) -> Iterator[int]:
    with explained(f"cannot open {directory}"):
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def main_pid(unit: str) -> int:
    """Returns the id of a systemd service's main process; 0 if it does not run. Raises PgctlError."""
    return int(run(("systemctl", "show", "--property", "MainPID", "--value", unit)).strip() or 0)


class Worker:
    """Carries out steps. The files that it writes belong to the owner in `layout`."""

    def __init__(self, layout: Layout, outlet: Outlet = UNRECORDED) -> None:
        self._owner = layout.owner
        self._directory = layout.directory
        self._outlet = outlet

    def run(self, steps: Sequence[Step]) -> None:
        """Runs the steps in order. Raises PgctlError for the first that fails; earlier steps are not undone."""
        with self._explain_write_errors(), privileges.as_root():
            Path(self._directory).mkdir(mode=0o755, parents=True, exist_ok=True)
            self._chown_to_owner(self._directory)
        for step in steps:
            was_so = _is_already_so(step)
            # A function only waits, or records its own requests.
            with nullcontext() if isinstance(step, Call) else self._outlet.sending(THIS_HOST), self._explain_write_errors():
                self._run_step(step)
            if was_so:
                self._outlet.discount()

    @contextmanager
    def _explain_write_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            raise PgctlError(f"cannot write {error.filename or self._directory}", detail=error.strerror or "") from error

    def _run_step(self, step: Step) -> None:
        if isinstance(step, File) and step.edit is not None:
            self._edit(step, step.edit)
        elif isinstance(step, File):
            self._write(step)
        elif isinstance(step, SaveCopy):
            self._save_copy(step)
        elif isinstance(step, Generate):
            self._generate(step)
        elif isinstance(step, Call):
            step.run()
        else:
            self._run_command(step)

    def _run_command(self, command: Command) -> None:
        """Raises OutcomeUnknown if the program's time is up, because systemd goes on with what it was asked for."""
        limit = self._outlet.limit(math.inf if command.has_own_deadline else _COMMAND_TIMEOUT)
        try:
            with privileges.as_root() if command.root else nullcontext():
                run(command.words, timeout=None if limit == math.inf else limit)
        except TookTooLong as error:
            self._outlet.require_time(f"{' '.join(command.words[:3])} has not ended")
            raise OutcomeUnknown(error.message) from error

    def _write(self, file: File) -> None:
        """Writes the file, unless it exists and is to be kept. For a file of root, missing directories are created."""
        if file.keep and os.path.exists(file.path):
            return
        with privileges.as_root() if file.root else nullcontext():
            for directory in reversed(Path(file.path).parents):
                if file.root and not directory.exists():
                    directory.mkdir()
                    directory.chmod(0o755)  # whatever the umask is
            self._replace(file.path, file.text.encode(errors="surrogateescape"), file.mode, root=file.root)

    def _edit(self, file: File, edit: Callable[[str], str]) -> None:
        with locked(Layout(self._directory)):
            text = required_text(file.path)
            if (new_text := edit(text)) != text:
                self._write(file._replace(text=new_text))

    def _save_copy(self, step: SaveCopy) -> None:
        """Copies a file, unless an identical copy exists. If other copies exist, the new one ends in .2, .3 and so on."""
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
        temporary = Path(f"{path}.new")
        temporary.unlink(missing_ok=True)
        with open(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
            os.fchmod(file.fileno(), mode)
            if not root:
                self._chown_to_owner(file.fileno())
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(path)
        with _open_directory(str(temporary.parent)) as directory:
            os.fsync(directory)

    def _generate(self, step: Generate) -> None:
        """Generates the files of the step, unless all of them exist.

        If an interrupted run left only some, all are replaced, because a key and its certificate belong together.
        """
        if all(map(os.path.exists, step.paths)):
            return
        texts = step.make(SystemClock().wall(), *map(required_text, step.reads))
        for path, text in zip(step.paths, texts, strict=True):
            self._write(File(path, text, 0o600 if path.endswith(".key") else 0o644))

    def _chown_to_owner(self, file: str | int) -> None:
        if os.geteuid() == 0:
            owner = pwd.getpwnam(self._owner)
            os.chown(file, owner.pw_uid, owner.pw_gid)


def _is_already_so(step: Step) -> bool:
    """Returns whether the step will leave this host as it is. If that cannot be seen, the step counts as a change."""
    with suppress(PgctlError):
        match step:
            case File():
                with privileges.as_root() if step.root else nullcontext():
                    text = text_of(step.path)
                return text is not None and (step.keep or text == (step.edit(text) if step.edit else step.text))
            case Generate():
                return all(map(os.path.exists, step.paths))
            case Command(("systemctl", "enable", "--now", unit)):
                return all(succeeds(("systemctl", question, "--quiet", unit)) for question in ("is-enabled", "is-active"))
            case Command(("systemctl", "daemon-reload" | "try-reload-or-restart", *_)):
                return True  # it only applies what another step has changed
            case Command(("rm", "-f", *paths)):
                return not any(map(os.path.lexists, paths))
    return False


def run(command: Sequence[str], *, timeout: float | None = _COMMAND_TIMEOUT) -> str:
    """Runs a program and returns its output. Raises PgctlError if it fails, is missing, or takes too long."""
    try:
        process = subprocess.run(
            list(command),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=timeout,
            check=False,
        )
    except OSError as error:
        raise PgctlError(f'could not execute "{command[0]}"', detail=error.strerror or str(error)) from error
    except subprocess.TimeoutExpired as error:
        raise TookTooLong(f"{' '.join(command[:3])} took more than {timeout:.0f} s") from error
    if process.returncode != 0:
        stderr = quoting.failure_summary(process.stderr.splitlines())
        raise PgctlError(f"{' '.join(command[:3])} failed", detail=stderr or f"exit status {process.returncode}")
    return process.stdout
