"""Reads and writes the files of a demo. Only their owner can read them, and files that no demo wrote are left alone.

The demo's directory has its plan (`demo.json`), the configuration files, and `demo.lock`, which the supervisor locks while
it runs. The *user file* is the user's own configuration of pgctl, outside that directory. The demo writes it so that
commands find the demo without options, and recognizes a file that it wrote by the first line, `plan.MARK`.
"""

import fcntl
import json
import os
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import IO

import yaml

from pgctl.cli.demo import plan as plans
from pgctl.cli.demo.plan import Plan
from pgctl.primitives.errors import ConfigError, ServerError, explained

_DIRECTORY_LINE_PREFIX = "# of the demo in "
"""The last line of the user's configuration file has this text, and then the directory of the demo that wrote the file."""


def read_plan(directory: str) -> Plan | None:
    """Reads the demo's plan in `directory`, or returns None if there is none. Raises ConfigError if it is unreadable."""
    try:
        document = json.loads(Path(directory, "demo.json").read_text(encoding="utf-8"))
    except FileNotFoundError:
        return None
    except (OSError, ValueError):
        document = None  # `from_document` raises the ConfigError for it
    return plans.from_document(document, directory)


def write_all(plan: Plan) -> None:
    """Writes the plan and every file that follows from it. Raises ServerError when that fails."""
    with explained(f'cannot write the directory "{plan.directory}"', hint="Use --dir for a directory that you can write."):
        for subdirectory in ("dcs", *(node.name for node in plan.nodes)):
            os.makedirs(plan.path(subdirectory), mode=0o700, exist_ok=True)
        os.chmod(plan.directory, 0o700)
        _write_private_file(plan.path("demo.json"), json.dumps({"version": plans.VERSION, **asdict(plan)}, indent=1) + "\n")
        for node in plan.nodes:
            _write_private_file(plan.agent_file(node), _yaml_with_mark(plans.agent_document(plan, node)))
        _write_private_file(plan.ctl_file, _yaml_with_mark(plans.ctl_document(plan)))
        _write_private_file(plan.path("pgpass"), plans.pgpass_text(plan))


def check_directory(directory: str) -> None:
    """Raises ConfigError when `directory` holds something that no demo made."""
    path = Path(directory)
    if path.exists() and not path.is_dir():
        raise ConfigError(f'"{directory}" is not a directory', hint="Use --dir for another place.")
    if path.is_dir() and any(path.iterdir()) and not Path(directory, "demo.json").exists():
        raise ConfigError(
            f'"{directory}" is not empty, and no demo made it',
            hint="Use --dir for an empty or a new directory: nothing here was touched.",
        )


_ERROR_IN_LOG = r"(?<=error: ).*|^[\w.]*(Error|Exception)\b.*"
"""This matches the text after "error: ", or the last line of a traceback."""


def last_error(plan: Plan) -> str | None:
    """Returns the last error or exception in the log of the first member that has one, else None."""
    for node in plan.nodes:
        with suppress(OSError), open(plan.log_file(node.name), encoding="utf-8", errors="replace") as log:
            matches = (re.search(_ERROR_IN_LOG, line) for line in log)
            if errors := [match[0].strip() for match in matches if match]:
                return f"{node.name}: {errors[-1]}"
    return None


# --- the lock of the supervisor ---------------------------------------------------------------------------------------


def take_lock(plan: Plan) -> IO[str] | None:
    """Takes the supervisor's lock until the returned file is closed. Returns None if another supervisor holds it."""
    file = open(plan.path("demo.lock"), "a+", encoding="utf-8")  # noqa: SIM115
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        file.close()
        return None
    file.truncate(0)
    file.write(str(os.getpid()))
    file.flush()
    return file


def supervisor_pid(directory: str) -> int:
    """Returns the process id of this demo's supervisor, or 0 if none runs. Raises ServerError if that is unknown."""
    with suppress(FileNotFoundError), open(Path(directory, "demo.lock"), encoding="utf-8") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            # A supervisor holds the lock, and writes its id into the file just after taking it.
            text = file.read()
            if text.isdecimal() and int(text):
                return int(text)
            raise ServerError(f"the demo in {directory} is starting or stopping", hint="Try again.") from None
    return 0


def wait_for_end(directory: str) -> None:
    """Waits until no supervisor holds the lock of the demo in `directory`."""
    with open(Path(directory, "demo.lock"), encoding="utf-8") as file:
        fcntl.flock(file, fcntl.LOCK_SH)


# --- the user's own configuration file --------------------------------------------------------------------------------


def read_demo_directory(user_file: str) -> str | None:
    """Returns the directory of the demo that wrote this configuration file, or None if no demo did."""
    with suppress(OSError, UnicodeDecodeError):
        text = Path(user_file).read_text(encoding="utf-8")
        if text.startswith(plans.MARK):
            _, _, directory = text.rpartition(_DIRECTORY_LINE_PREFIX)
            return directory.rstrip("\n")
    return None


def write_user_file(plan: Plan, user_file: str) -> None:
    """Writes the user's configuration file, if one is given, so that plain `pgctl list` finds this demo.

    A file is left alone if no demo wrote it, or if it points to another demo that is running.
    """
    writer_directory = read_demo_directory(user_file)
    if writer_directory is None:
        may_write = not os.path.exists(user_file)
    else:
        may_write = writer_directory == plan.directory or not supervisor_pid(writer_directory)
    if user_file and may_write:
        with suppress(OSError):
            os.makedirs(os.path.dirname(user_file), mode=0o700, exist_ok=True)
            _write_private_file(
                user_file, f"{_yaml_with_mark(plans.ctl_document(plan))}{_DIRECTORY_LINE_PREFIX}{plan.directory}\n"
            )


def remove_user_file(plan: Plan, user_file: str) -> None:
    """Removes what `write_user_file` wrote."""
    if read_demo_directory(user_file) == plan.directory:
        with suppress(OSError):
            os.unlink(user_file)


def _yaml_with_mark(document: Mapping[str, object]) -> str:
    return f"{plans.MARK}\n{yaml.safe_dump(document, sort_keys=False)}"


def _write_private_file(path: str, text: str) -> None:
    """Replaces the file by rename: a reader sees the old text or the new one."""
    temporary_path = f"{path}.new"
    with open(temporary_path, "w", encoding="utf-8", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
        file.write(text)
    os.replace(temporary_path, path)
