"""Removes secrets and clients' data from text that pgctl quotes: settings, server errors and programs' output. Pure.

It is the only such filter. What passes it may reach the DCS, the readers of the REST API, and alerts.
"""

import re
from collections.abc import Iterable

HIDDEN = "(hidden)"
MAX_LENGTH = 500
"""The most characters of a quote."""
_SHORTEST_SECRET = 6
"""A shorter password is likely to be a part of ordinary words, and hiding those would give it away."""
_SECRET_WORD = r"(?:pass(?:word|wd|phrase)?|pwd|secret|token|key(?:[-_]id)?|signature|credential)"
_SECRET_ENDING = rf"(?:{_SECRET_WORD}s?|sig)"
"""The end of a name whose value is a secret, as in `sslpassword`, `api_keys`, or the `sig` of a signed URL."""
_SECRET_NAME = rf"(?i){_SECRET_ENDING}\Z|\.[^.]*{_SECRET_WORD}|passphrase_command\Z|\Apg_hosts"
"""Matches the name of a setting whose value is a secret.

A name with a dot belongs to an extension or an application, and may have the word anywhere after a dot. Any other name must
end with the word, because password_encryption is no secret. A line of `pg_hosts` may have a passphrase command.
"""
_NOT_HIDDEN = r"(?!\(hidden\))"
"""Keeps a pattern from matching a value that has been replaced by `HIDDEN` already."""
_QUOTED = r"""(?:'(?:[^'\\]|\\.)*'|"[^"]*")"""
"""A text in single quotes, which may have backslash escapes, or in double quotes."""
_PART_OF_WORD = r'(?:"\w[^"\n]*"|\\.|\S)'
"""A text in double quotes inside a word, an escaped character, or any character but a blank."""
_VALUE = rf"{_NOT_HIDDEN}(?=\S){_QUOTED}*{_PART_OF_WORD}*"
"""A value ends at the first blank that is neither quoted nor escaped, as in a shell, libpq and pg_hba.conf."""

# The four ways in which a secret is written. The group of each pattern is the text before the secret, which is kept.
_IN_QUOTED_ASSIGNMENT = rf'(?i)("[\w.-]{{0,63}}{_SECRET_ENDING}=){_NOT_HIDDEN}(?:[^"\n]|""){{1,500}}(?="(?!\S))'
"""Matches `"password=two words"`, where the quotes enclose the name too. A doubled quote belongs to the value."""
_IN_ASSIGNMENT = rf"(?i)({_SECRET_ENDING}\s*=\s*){_VALUE}"
"""Matches `password=value` and `password = 'two words'`."""
_IN_OPTION = rf"(?i)((?<!\S)--(?!no-)[\w-]{{0,63}}{_SECRET_ENDING} +)(?![-=]){_VALUE}"
"""Matches `--password value`. It matches neither `--no-password`, which has no value, nor `--password --next-option`."""
_IN_URL = r"(://[^\s:/@]*:)[^\s@]+(?:@[^\s@/]*)*(?=@)"
"""Matches the password in `scheme://user:password@host`. The password may itself contain `@`."""
_SECRETS_IN_TEXT = (_IN_QUOTED_ASSIGNMENT, _IN_ASSIGNMENT, _IN_OPTION, _IN_URL)

_URL = r"\b\w+://\S+"
_QUOTATION_MARK = "[\"'«»\u2018-\u201f\u2039\u203a\u300c-\u300f]"
_CLIENT_VALUE = rf"(?s)(?:{_QUOTATION_MARK}|[(\d]|(?<=[:\uff1a] )|(?<=[:\uff1a])\S).*"
"""Matches a server's message from the first place where a client's value may begin.

In any language a value begins with a quotation mark, a bracket or a digit, or follows a colon. It may contain anything, so
its end is unknown. U+FF1A is the colon of Chinese and Japanese.
"""

_HTTP_DUMP = r"(?s)\*\*\* [\w/ ]+ \*\*\*:.*?(?=\n[^\n]*ERROR: \[|\Z)"
"""Matches pgBackRest's dump of a failed HTTP request, from a title such as `*** Path/Query ***:` to the next error."""
_NEVER_QUOTED = (
    r"(?i:authorization):"  # the HTTP header with a login
    r"|\b(?:STATEMENT|QUERY|CONTEXT):  "  # SQL in the server's log
    r"|^LINE \d+: "  # SQL in an error message
    r"|^\+ "  # a command that a shell traces
    r"|\d+/\d+ kB \(\d+%\)"  # a progress report
    r"|^\W*$"  # no word at all
)
"""Matches a line of a program's output that may hold a secret or a client's data, or that explains nothing."""
_LOG_PREFIX = r"^[-\d]{10} [\d:.]+ P\d+ +"
"""pgBackRest begins a line with its time and process, as in `2030-01-31 09:00:00.123 P00   `."""
_ERROR_LABEL = r"(?i)(?:error|assert|exception|fatal|panic)[]:]"
"""Matches a label such as `FATAL:` or `[error]`."""
_WORDS_OF_FAILURE = r"(?i)could not|cannot|unable to|fail|denied|refused"
_ANY_LINE = ""


def is_secret_name(name: str) -> bool:
    """Returns whether the whole value of a setting with this name is a secret."""
    return re.search(_SECRET_NAME, name) is not None


def may_hold_secret(name: str) -> bool:
    """Returns whether a message must leave out this setting's value. A command may have a secret in any form."""
    return is_secret_name(name) or re.search(r"(?i)command|conninfo", name) is not None


def shown_value(name: str, value: str) -> str:
    """Returns the value of a setting as a message may show it."""
    return HIDDEN if value and may_hold_secret(name) else without_secrets(value)


def without_secrets(text: str, secrets: Iterable[str] = ()) -> str:
    """Returns the text without the given passwords, and without anything that is written like a password or a key."""
    for pattern in _SECRETS_IN_TEXT:
        text = re.sub(pattern, rf"\1{HIDDEN}", text)
    for secret in sorted(secrets, key=len, reverse=True):  # the longest first, because one may contain another
        if len(secret) >= _SHORTEST_SECRET:
            text = text.replace(secret, HIDDEN)
    return text


def without_urls(text: str, placeholder: str = HIDDEN) -> str:
    """Returns the text without URLs, because the URL of a webhook is as secret as a password."""
    return re.sub(_URL, placeholder, text)


def without_values(message: str) -> str:
    """Returns an error message of the server, cut off where it may begin to repeat a client's data."""
    return re.sub(_CLIENT_VALUE, HIDDEN, message)


def has_placeholder(text: str) -> bool:
    """Returns whether the text has `HIDDEN` where a secret belongs, as in `password=(hidden)`, and not only in a comment."""
    if text == HIDDEN:
        return True
    # Put a marker in each placeholder's position. If the filter removes a marker, that is the position of a secret.
    marked = text.replace(HIDDEN, "\0")
    return marked != text and without_secrets(marked).count("\0") < marked.count("\0")


def clean(text: str, secrets: Iterable[str] = (), longest: int = MAX_LENGTH) -> str:
    """Returns the text as one line without secrets, of at most `longest` characters."""
    return shortened(" ".join(without_secrets(text, secrets).split()), longest)


def shortened(line: str, longest: int) -> str:
    """Returns the line without its middle if it is too long, because the reason often comes last."""
    if len(line) <= longest:
        return line
    head = f"{line[: longest // 2 - 2]}..."
    tail_length = longest - len(head)
    return head + line[-tail_length:]


def failure_summary(output: Iterable[str], secrets: Iterable[str] = ()) -> str:
    """Returns the lines that say why a program has failed, as one line without secrets.

    The most important lines are chosen, as many as fit, and are joined in their original order.
    """
    longest = MAX_LENGTH - 100  # leaves space for a sentence in front of the summary
    text = re.sub(_HTTP_DUMP, "", without_secrets("\n".join(output), secrets))
    quotable = (re.sub(_LOG_PREFIX, "", line) for line in text.splitlines() if not re.search(_NEVER_QUOTED, line))
    lines = list(dict.fromkeys(clean(line, longest=longest) for line in quotable))
    chosen_lines: set[str] = set()
    for line in _by_importance(lines):
        if len("; ".join(chosen_lines | {line})) <= longest:
            chosen_lines.add(line)
    return "; ".join(line.rstrip(":") for line in lines if line in chosen_lines)


def _by_importance(lines: list[str]) -> list[str]:
    """Returns the lines worth quoting, best first: the last three errors, two lines after the last one, and the final line.

    The lines after an error often have its detail or hint. The errors are the lines that match the first of three patterns
    that matches at all, from the surest to the vaguest.
    """
    for pattern in (_ERROR_LABEL, _WORDS_OF_FAILURE, _ANY_LINE):
        if latest_errors := [line for line in reversed(lines) if re.search(pattern, line)]:
            after_last_error = lines[lines.index(latest_errors[0]) + 1 :]
            return [*latest_errors[:3], *after_last_error[:2], lines[-1]]
    return []
