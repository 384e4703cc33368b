"""Splits pg_hba.conf into its rules, and a rule into its fields. Pure. Source: PostgreSQL 18, 20.1 The pg_hba.conf File.

Double quotes protect blanks, commas and `#`. A list may have blanks after its commas.
"""

import re

_QUOTED = r'"[^"]*"'


def fields(line: str) -> list[str]:
    """Returns the fields of a line with their quotes, and without its comment."""
    return re.findall(rf"(?:{_QUOTED}|,\s*|\S)+", re.sub(rf"({_QUOTED})|#.*", r"\1", line).strip())


def names(field: str) -> list[str]:
    """Returns the items of a list of databases or roles, with their quotes."""
    return re.findall(rf"(?:{_QUOTED}|[^,\s])+", field)


def rules(text: str) -> list[str]:
    """Returns the rules of a file, each on one line and without comments. A backslash at its end continues a line."""
    lines = re.sub(r"\\\r?\n", "", text).split("\n")
    return [" ".join(words) for line in lines if (words := fields(line))]
