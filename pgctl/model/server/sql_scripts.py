"""Finds what `pgctl query` could not run, or could not report truly, in a user's SQL. Pure.

Only the statements themselves are read, and not what a function or a DO block executes.
Source: PostgreSQL's manual, 4.1 Lexical Structure.
"""

import re
from collections.abc import Iterator

COMMIT_SETTINGS = (
    "SELECT pg_catalog.current_setting('synchronous_standby_names') <> '', "
    "pg_catalog.current_setting('client_min_messages') IN ('error', 'fatal', 'panic')"
)
"""Asks whether commits may wait for a standby, and whether the session would miss the warning of an unconfirmed one."""
_COMMENT_OR_LITERAL = (
    r"(?s)--[^\r\n]*|/\*"
    r"|(?<![\w$])(\$(?:[^\W\d]\w*)?\$).*?(?:\1|\Z)"
    r"|(?<![\w$])[eE]'(?:[^'\\]+|\\.|'')*+'?"
    r"""|'[^']*'?|"[^"]*"?"""
)
"""Matches a line comment, the start of a block comment, a string of any kind, or a quoted name."""
_CLIENT_COPY = r"(?i);\s*copy\b[^;]*?\b(?:from|to)\s+std(?:in|out)\b"
_SETTING = (
    r"(?i)(?:;\s*set\s+(?:local\s+|session\s+)?|\bset_config\s*\(\s*)"
    r"(client_encoding|names|client_min_messages)\b\s*(?:[=,]|to\b)?\s*([\w-]+)"
)
"""Captures the name and the value in a SET statement or a call of set_config."""
_LEVELS_ABOVE_WARNING = ("error", "fatal", "panic")


def blocker(sql: str, client_encoding: str, *, is_synchronous: bool) -> str | None:
    """Returns why the SQL must not be sent, or None. `is_synchronous` says whether commits may wait for a standby."""
    if "\0" in sql:
        return "it contains a NUL byte, after which the rest would be dropped"
    statements = ";" + "".join(_without_comments_and_quotes(sql))
    if not statements.strip("; \t\r\n\f\v"):
        return "it contains no statement"
    if re.search(_CLIENT_COPY, statements):
        return "COPY from stdin or to stdout needs `pgctl psql`"
    for name, value in re.findall(_SETTING, statements.lower()):
        if name != "client_min_messages":
            if _plain(value) not in ("default", _plain(client_encoding)):
                return "it changes client_encoding, which needs `pgctl psql` or PGCLIENTENCODING"
        elif is_synchronous and value in _LEVELS_ABOVE_WARNING:
            return "its client_min_messages would hide that no standby has confirmed a commit, so it needs `pgctl psql`"
    return None


def _plain(encoding: str) -> str:
    """Returns an encoding's name as PostgreSQL compares it."""
    return re.sub(r"[-_]", "", encoding.lower())


def _without_comments_and_quotes(sql: str) -> Iterator[str]:
    """Yields the SQL in pieces. A quoted text loses its quotes if it is one word, and otherwise becomes a question mark."""
    pattern = re.compile(_COMMENT_OR_LITERAL)
    position = 0
    while match := pattern.search(sql, position):
        yield sql[position : match.start()]
        text = match[0]
        position = _end_of_comment(sql, match.start()) if text == "/*" else match.end()
        if text.startswith(("--", "/*")):
            yield " "
        else:
            is_word = re.fullmatch(r"""['"][\w-]+['"]""", text) and text[1:-1].lower() not in ("stdin", "stdout")
            yield f" {text[1:-1]} " if is_word else " ? "
    yield sql[position:]


def _end_of_comment(sql: str, start: int) -> int:
    """Returns the position after the block comment at `start`. Such comments may be nested."""
    depth = 0
    for mark in re.compile(r"/\*|\*/").finditer(sql, start):
        depth += 1 if mark[0] == "/*" else -1
        if depth == 0:
            return mark.end()
    return len(sql)
