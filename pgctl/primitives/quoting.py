"""The filter for all that pgctl repeats of a server's or a program's words, which may reach the DCS and alerts. Pure."""

import re
from collections.abc import Iterable

HIDDEN = "(hidden)"
LONGEST = 500
"""The most characters of a quote."""
_SHORTEST_SECRET = 6
"""A shorter password is likely to be a part of ordinary words, and hiding those would give it away."""
_VALUE = r"""(?:'(?:[^'\\]|\\.)*'|"[^"]*"|\S+)"""
_ASSIGNED_SECRET = rf"(?i)((?:pass(?:word|wd|phrase)?|secrets?|token|key|key[-_]id|sig|signature|credential)\s*=\s*){_VALUE}"
_PASSWORD_IN_URL = r"(://[^\s:/@]*:)[^\s@]+(?=@)"

_HTTP_DUMP = r"(?s)\*\*\* [\w/ ]+ \*\*\*:.*?(?=\n[^\n]*ERROR: \[|\Z)"
"""pgBackRest prints a failed request with its headers, and the response."""
_NEVER_QUOTED = r"(?i:authorization):|\b(?:STATEMENT|QUERY|CONTEXT):  |^LINE \d+: |^\+ |\d+/\d+ kB \(\d+%\)|^\W*$"
"""A login, a statement, the trace of a shell, progress, or no word at all."""
_LOG_PREFIX = r"^[-\d]{10} [\d:.]+ P\d+ +"
_ERROR_MARKS = (r"(?i)(?:error|assert|exception|fatal|panic)[]:]", r"(?i)could not|cannot|unable to|fail|denied|refused", "")
"""What marks the line with the error, from the surest sign to none."""


def without_secrets(text: str, secrets: Iterable[str] = ()) -> str:
    """Returns the text without the given passwords, and without anything that is written like a password or a key."""
    text = re.sub(_ASSIGNED_SECRET, rf"\1{HIDDEN}", text)
    text = re.sub(_PASSWORD_IN_URL, rf"\1{HIDDEN}", text)
    for secret in secrets:
        if len(secret) >= _SHORTEST_SECRET:
            text = text.replace(secret, HIDDEN)
    return text


def clean(text: str, secrets: Iterable[str] = (), longest: int = LONGEST) -> str:
    """Returns the text as one line without secrets. A long one loses its middle, because the reason often comes last."""
    line = " ".join(without_secrets(text, secrets).split())
    head = f"{line[: longest // 2 - 2]}..."
    return line if len(line) <= longest else head + line[len(head) - longest :]


def of_program(output: Iterable[str], secrets: Iterable[str] = ()) -> str:
    """Returns the lines that say why a program has failed, as one line. It leaves space for a sentence in front of it."""
    longest = LONGEST - 100
    text = re.sub(_HTTP_DUMP, "", without_secrets("\n".join(output), secrets))
    quotable = (re.sub(_LOG_PREFIX, "", line) for line in text.splitlines() if not re.search(_NEVER_QUOTED, line))
    lines = list(dict.fromkeys(clean(line, longest=longest) for line in quotable))
    kept: set[str] = set()
    for line in _by_importance(lines):
        if len("; ".join(kept | {line})) <= longest:
            kept.add(line)
    return "; ".join(line.rstrip(":") for line in lines if line in kept)


def _by_importance(lines: list[str]) -> list[str]:
    """Returns the last errors, then the lines that follow them, such as a hint, and the program's last word."""
    for mark in _ERROR_MARKS:
        if errors := [line for line in reversed(lines) if re.search(mark, line)]:
            following = lines[lines.index(errors[0]) + 1 :]
            return [*errors[:3], *following[:2], lines[-1]]
    return []
