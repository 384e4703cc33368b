"""Quotes names for PostgreSQL, and splits pg_hba.conf into rules and fields. Pure.

In pg_hba.conf double quotes protect blanks, commas and `#`, and a list may have blanks after its commas.
Source: PostgreSQL 18, 20.1 The pg_hba.conf File.
"""

import re

_QUOTED = r'"[^"]*"'
_QUOTED_OR_COMMENT = rf"({_QUOTED})|#.*"
_HBA_FIELD = rf"(?:{_QUOTED}|,\s*|\S)+"
"""`host`, or `app, "my db"`."""
_HBA_LIST_ITEM = rf"(?:{_QUOTED}|[^,\s])+"
_LINE_CONTINUATION = r"\\\r?\n"


def quoted(name: str) -> str:
    """Returns the name of a role, database, table or member in double quotes."""
    return '"' + name.replace('"', '""') + '"'


def hba_fields(line: str) -> list[str]:
    """Returns the fields of a line with their quotes, and without its comment."""
    without_comment = re.sub(_QUOTED_OR_COMMENT, r"\1", line).strip()
    return re.findall(_HBA_FIELD, without_comment)


def hba_names(field: str) -> list[str]:
    """Returns the items of a list of databases or roles, with their quotes."""
    return re.findall(_HBA_LIST_ITEM, field)


def hba_rules(text: str) -> list[str]:
    """Returns the rules of a file, each on one line and without comments. A backslash at its end continues a line."""
    lines = re.sub(_LINE_CONTINUATION, "", text).split("\n")
    return [" ".join(fields) for line in lines if (fields := hba_fields(line))]
