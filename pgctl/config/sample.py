"""Provides the sample configuration, `sample.yaml`. Its required keys are set, and all others are comments."""

import re
from collections.abc import Callable

PLACEHOLDER = "FIXME"
"""The placeholder for a password."""
STORE_ADDRESS = "192.0.2.10:2379"
"""The placeholder for the address of the DCS."""


def sample(*, bin_dir: str = "", new_password: Callable[[], str] = lambda: PLACEHOLDER) -> str:
    """Returns the sample as valid YAML. Each password comes from `new_password`, and a given `bin_dir` is filled in."""
    with open(f"{__file__.removesuffix('.py')}.yaml", encoding="utf-8") as file:
        text = re.sub(PLACEHOLDER, lambda _: new_password(), file.read())
    return text.replace("  # bin_dir:", f"  bin_dir: {bin_dir}") if bin_dir else text
