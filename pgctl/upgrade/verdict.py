"""What this feature adds to the verdict on a cluster. Pure."""

from collections.abc import Iterator

from pgctl.model import upgrade_status
from pgctl.verdict.checks import Extension
from pgctl.verdict.reading import Reading


def _lines(reading: Reading) -> Iterator[tuple[str, str]]:
    if reading.cluster is not None and (note := upgrade_status.note(reading.cluster)) is not None:
        yield "Upgrade", note


EXTENSION = Extension(lines=_lines)
