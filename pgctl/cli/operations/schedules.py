"""Warns if a scheduled request would not be carried out at the time that the user means."""

from collections.abc import Iterable

from pgctl.cli.context import CommandContext
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.primitives.units import show_duration
from pgctl.verdict import members


def clock_warnings(context: CommandContext, answers: Iterable[PeerStatus]) -> tuple[str, ...]:
    """Returns a warning for each member whose clock differs from this host's, because its own says when a request is due."""
    offsets = members.clock_offsets(answers, context.local_time())
    return tuple(
        f"the clock of {name} is {show_duration(abs(offset))} {'ahead of' if offset > 0 else 'behind'} this host's, "
        f"so it would act that much {'earlier' if offset > 0 else 'later'} than this host's clock says"
        for name, offset in offsets.items()
        if abs(offset) > members.MAX_CLOCK_SKEW_S
    )
