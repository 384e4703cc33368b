"""Runs an operator's command: a replica method, a bootstrap method or post_bootstrap.

Its output may hold a secret, such as a token of the archive, and every reader of the API sees progress and errors. So the
output goes to a file that only this user reads. The progress shows only sizes, and an error quotes the last lines with
their secrets filtered out.
"""

import os
import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant, show_bytes

_PROGRESS_LINE = re.compile(r"\s*(\d+/\d+ kB \(\d+%\))")
"""Matches the sizes that pg_basebackup prints, such as `512/23456 kB (2%)`."""


def run_command(
    instance: Instance,
    description: str,
    command: Sequence[str],
    environment: Mapping[str, str],
    explain: Callable[[Sequence[str]], str] = lambda _: "",
) -> None:
    """Runs the command, and raises ServerError if it fails.

    The error's detail is what `explain` returns for the last lines of output, or else a quote of those lines.
    """
    path = instance.pgpass.parent / f"{instance.name}.script.log"
    instance.progress(f"running {description}")
    with files.writing(path):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.unlink(missing_ok=True)
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    with open(descriptor, "w", encoding="utf-8", buffering=1) as output:

        def log_line(line: str) -> None:
            output.write(f"{line}\n")
            if (sizes := _PROGRESS_LINE.match(line)) is not None:
                instance.progress(sizes[1])

        result = instance.run_script(command, None, variables=environment, on_line=log_line)
    if not result.ok:
        details = (explain(result.lines) or result.quote, f'its output is in "{path}" on its host')
        raise ServerError(f"{description} ended with status {result.status}", detail="; ".join(filter(None, details)))


def measuring(instance: Instance, directory: Path, expected_bytes: int = 0) -> Instance:
    """Returns an instance that reports the size of `directory` as its progress, while a command fills that directory.

    The size is measured when the runner of the command polls `cancelled`. Measuring takes at most 5% of the time.
    """
    clock = instance.clock
    measure_at = clock.now()
    reported_bytes = 0

    def cancelled() -> bool:
        nonlocal measure_at, reported_bytes
        begun = clock.now()
        if begun >= measure_at:
            if (size := files.size_of(directory)) != reported_bytes:
                instance.progress(describe_progress(size, expected_bytes))
            reported_bytes = size
            # The interval is 20 times the duration of the measurement, and at least a second.
            measure_at = Instant(begun + max(1.0, 20 * (clock.now() - begun)))
        return instance.cancelled()

    return replace(instance, cancelled=cancelled)


def describe_progress(restored: int, expected: int) -> str:
    """Returns how much has been restored. The expected size, 0 if unknown, is left out once the directory exceeds it."""
    suffix = f" of {show_bytes(expected)}" if expected and restored <= expected else ""
    return f"{show_bytes(restored)}{suffix} restored"
