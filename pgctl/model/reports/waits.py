"""What a member reports while its rule only waits. `ha.rules.waits` makes this value, and the verdict shows it."""

from typing import NamedTuple


class RuleWait(NamedTuple):
    """What a rule waits for, and how that ends. At least one of the fields after `reason` is set."""

    reason: str = ""
    """These words follow the member's name in a sentence."""
    ends_in_s: float | None = None
    """The wait ends by itself within so many seconds."""
    way_out: str = ""
    """This says what an operator can do to end the wait, and what that costs."""
    covered_by: tuple[str, ...] = ()
    """The wait ends with a trouble that one of these checks reports, so its finding has the way out."""
