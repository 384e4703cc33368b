"""Quotes the names of roles, databases, tables and members for PostgreSQL. Pure."""


def quoted(name: str) -> str:
    """Returns the name in double quotes."""
    return '"' + name.replace('"', '""') + '"'
