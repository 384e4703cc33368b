"""The steps of a setup, and how `--dry-run` shows them. Pure: `host` carries them out.

Each step can be repeated, so an interrupted run continues where it stopped.
"""

import shlex
from collections.abc import Callable
from typing import NamedTuple

RETIRED_SUFFIX = ".before-pgctl"
"""The suffix of what pgctl has replaced or set aside."""


class File(NamedTuple):
    """Writes a file that belongs to the cluster's owner."""

    path: str
    text: str
    mode: int = 0o600
    keep: bool = False
    """An existing file is not replaced, because it holds earlier choices."""
    root: bool = False
    """The file belongs to root instead, and so do the directories that are made for it."""
    edit: Callable[[str], str] | None = None
    """For a file that others change too: it derives the new text from the present one. `text` is then only a forecast."""


def edit_file(path: str, earlier_text: str, edit: Callable[[str], str]) -> File:
    """Returns the step that edits a file, and keeps what others have changed in it since it had `earlier_text`."""
    return File(path, edit(earlier_text), edit=edit)


class SaveCopy(NamedTuple):
    """Copies a file that pgctl did not write, if it exists, before a later step replaces it.

    An earlier copy is never replaced: if it differs, the new one gets a number.
    """

    path: str
    directory: str = ""
    """The copy goes into this directory. By default it stays beside the file."""
    root: bool = False

    @property
    def copy(self) -> str:
        """Returns the path of the copy."""
        directory, _, name = self.path.rpartition("/")
        return f"{self.directory or directory}/{name}{RETIRED_SUFFIX}"


class Generate(NamedTuple):
    """Writes keys or certificates, whose texts are known only when the step runs. It is skipped if all `paths` exist."""

    paths: tuple[str, ...]
    what: str
    """The description that a dry run shows."""
    make: Callable[..., tuple[str, ...]]
    """Gets the time and the texts of the files in `reads`, and returns a text for each of the `paths`."""
    reads: tuple[str, ...] = ()


class Command(NamedTuple):
    """Runs a program. `words` are its name and its arguments.

    It runs as root only if `root` is set. Otherwise it runs as the cluster's owner: that user can change the files that the
    command uses, and must not gain root's rights through them.
    """

    words: tuple[str, ...]
    root: bool = False
    has_own_deadline: bool = False
    """The command may take as long as a checkpoint, and ends by itself if it makes no progress."""


class Call(NamedTuple):
    """Calls a function of pgctl, for example one that waits. `what` is the description that a dry run shows."""

    what: str
    run: Callable[[], object]


Step = File | SaveCopy | Generate | Command | Call


def systemctl(*arguments: str) -> Command:
    return Command(("systemctl", *arguments), root=True)


def show(step: Step) -> str:
    """Returns the step as `--dry-run` prints it."""
    if isinstance(step, Command):
        return shlex.join(step.words) + "\n"
    if isinstance(step, Call):
        return f"({step.what})\n"
    if isinstance(step, SaveCopy):
        return f"(keep {step.path} as {step.copy})\n"
    if isinstance(step, Generate):
        return f"{', '.join(step.paths)}:\n    ({step.what})\n"
    return f"{step.path}:\n" + "".join(f"    {line}\n" if line else "\n" for line in step.text.splitlines())
