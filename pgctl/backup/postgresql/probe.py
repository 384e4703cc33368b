"""Writes, lists and removes the *marks* by which `pgctl backup enable` proves that a member can write to a repository.

In a directory a mark is an empty file. pgBackRest has no public command that puts or removes a single file on a storage
server, so there a mark is an empty stanza in a path of its own. All functions raise ServerError.
"""

from contextlib import suppress
from pathlib import Path

from pgctl.backup import contents
from pgctl.backup.postgresql.pgbackrest import PgBackRest
from pgctl.postgresql import files
from pgctl.primitives.errors import ServerError

PREFIX = "pgctl-probe-"
_STANZA = "--stanza=probe"


def list_marks(tool: PgBackRest) -> list[str]:
    """Returns the names of the marks in the repository."""
    return [name for name in tool.ask([contents.SHORT_IO_TIMEOUT, "repo-ls"]) if name.startswith(PREFIX)]


def write_mark(tool: PgBackRest, name: str) -> None:
    """Writes a mark.

    A member without data cannot create a stanza, so it writes no mark to a storage server. It has the same keys as the
    leader, which has written one.
    """
    if tool.repository.is_directory:
        try:
            Path(tool.repository.location, name).write_bytes(b"")
        except OSError as error:
            raise _write_error(error) from error
    elif (tool.instance.data_dir / files.PG_CONTROL).exists():
        tool.ask([*_stanza_options(tool, name), "--no-online", "stanza-create"])


def remove_mark(tool: PgBackRest, name: str) -> None:
    if not tool.repository.is_directory:
        tool.ask([_STANZA, "stop"])  # stanza-delete insists on it
        tool.ask([*_stanza_options(tool, name), "--force", "stanza-delete"])
        if name in list_marks(tool):  # an SFTP server keeps the empty directories, which only an internal command removes
            with suppress(ServerError):
                tool.ask([contents.SHORT_IO_TIMEOUT, "--recurse", "repo-rm", name])
        return
    try:
        Path(tool.repository.location, name).unlink(missing_ok=True)
    except OSError as error:
        raise _write_error(error) from error


def _stanza_options(tool: PgBackRest, name: str) -> list[str]:
    path = f"{tool.repository.parts.path.rstrip('/')}/{name}"
    return [contents.SHORT_IO_TIMEOUT, _STANZA, f"--repo1-path={path}", f"--pg1-path={tool.instance.data_dir.absolute()}"]


def _write_error(error: OSError) -> ServerError:
    hint = "Mount it writable, with free space, and give it to the user who runs PostgreSQL, on every host."
    return ServerError("the repository may not be written", detail=f"{error.filename}: {error.strerror}", hint=hint)
