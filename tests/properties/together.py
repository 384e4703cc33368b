"""Properties that are tried on the same examples: drawing a view costs many times more than checking it."""

from collections.abc import Callable

from hypothesis import given, settings
from hypothesis import strategies as st

TIMES = 3
"""So many times the usual number of examples."""


class Properties:
    """A decorator for functions of the drawn arguments. The traceback of `test` names the one that failed."""

    def __init__(self, *arguments: st.SearchStrategy) -> None:
        self._arguments = st.tuples(*arguments)
        self._checks: list[Callable[..., None]] = []

    def __call__(self, check: Callable[..., None]) -> Callable[..., None]:
        self._checks.append(check)
        return check

    def test(self) -> None:
        @settings(max_examples=TIMES * settings().max_examples)
        @given(self._arguments)
        def all_hold(arguments: tuple[object, ...]) -> None:
            for check in self._checks:
                check(*arguments)

        assert self._checks
        all_hold()
