"""Runs an operator's command that clones, makes or fills a cluster.

Its output may hold a secret, such as a token of the archive, and every reader of the API sees progress and errors. So the
output goes to a file that only this user reads, and only the sizes that pg_basebackup reports are passed on.
"""

import os
import re
from collections.abc import Callable, Mapping, Sequence

from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
from pgctl.primitives.errors import ServerError

_SIZES = re.compile(r"\s*(\d+/\d+ kB \(\d+%\))")


def run_command(
    instance: Instance,
    what: str,
    command: Sequence[str],
    environment: Mapping[str, str],
    explain: Callable[[Sequence[str]], str] = lambda _: "",
) -> None:
    """Raises ServerError if it fails, with the place of its output, and with what `explain` makes of its last lines."""
    path = instance.pgpass.parent / f"{instance.name}.script.log"
    instance.progress(f"running {what}")
    with files.writing(path):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.unlink(missing_ok=True)
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    with open(descriptor, "w", encoding="utf-8", buffering=1) as output:

        def keep(line: str) -> None:
            output.write(f"{line}\n")
            if (sizes := _SIZES.match(line)) is not None:
                instance.progress(sizes[1])

        done = instance.run_script(command, None, variables=environment, on_line=keep)
    if not done.ok:
        told = (explain(done.lines), f'its output is in "{path}" on its host')
        raise ServerError(f"{what} ended with status {done.status}", detail="; ".join(filter(None, told)))
