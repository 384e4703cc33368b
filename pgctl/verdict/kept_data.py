"""Makes the line of `pgctl status` about old data directories that members keep until an operator deletes them."""

import shlex
from collections.abc import Iterator

from pgctl.model.reports.peer_status import PeerStatus
from pgctl.primitives.units import show_bytes
from pgctl.verdict.reading import Reading


def lines(reading: Reading) -> Iterator[tuple[str, str]]:
    """Yields the line with its label, if any member keeps such data."""
    if descriptions := [text for answer in reading.answers for text in _describe_kept_data(answer)]:
        yield "Old data", "; ".join(descriptions)


def _describe_kept_data(answer: PeerStatus) -> Iterator[str]:
    for paths, size in answer.report.kept_data or ():
        if not paths:
            continue
        amount = "data of unknown size" if size is None else show_bytes(size)
        removal = shlex.join(["rm", "-r", *paths])
        yield f"{answer.name} keeps {amount} aside (when you no longer need them, run `{removal}` on its host)"
