"""Lists the options of pgBackRest that a user may set. None can lose WAL, leave it unencrypted, or send it elsewhere.

All others are refused, as pgBackRest has several spellings for some and only warns of one that it does not know. Each of
these is in every supported version. Source: pgBackRest's configuration reference, 2.45 and 2.60.
"""

import re

from pgctl.primitives.errors import UsageError

_NUMBER = (r"[1-9]\d*", "a positive number")
_SIZE = (r"(?i)[1-9]\d*([kmg]i?)?b?", "a size, such as 16MiB")
_SWITCH = ("[yn]", "y or n")
_TEXT = (r"\S.*", "text")
ALLOWED = {
    "archive-async": _SWITCH,
    "archive-get-queue-max": _SIZE,
    "archive-timeout": _NUMBER,
    "buffer-size": _SIZE,
    "compress-level": (r"-?\d+", "a number"),
    "compress-type": ("none|bz2|gz|lz4|zst", "none, bz2, gz, lz4 or zst"),
    "db-timeout": _NUMBER,
    "io-timeout": _NUMBER,
    "process-max": _NUMBER,
    "protocol-timeout": _NUMBER,
    "repo1-bundle": _SWITCH,
    "repo1-bundle-limit": _SIZE,
    "repo1-bundle-size": _SIZE,
    "repo1-s3-key-type": ("auto|web-id", "auto or web-id"),
    "repo1-s3-kms-key-id": _TEXT,
    "repo1-s3-role": _TEXT,
    "repo1-s3-uri-style": ("host|path", "host or path"),
    "repo1-storage-ca-path": _TEXT,
    "repo1-storage-host": _TEXT,
    "repo1-storage-upload-chunk-size": _SIZE,
    "resume": _SWITCH,
    "start-fast": _SWITCH,
    "tcp-keep-alive-count": _NUMBER,
    "tcp-keep-alive-idle": _NUMBER,
    "tcp-keep-alive-interval": _NUMBER,
}
"""Name → the pattern of its values, and the same in words."""


def read_option(text: str) -> tuple[str, str]:
    """Splits `NAME=VALUE`. Raises UsageError unless the option is allowed."""
    written, _, value = text.removeprefix("--").partition("=")
    if not re.fullmatch("[a-z][a-z0-9-]*", written) or not value or not value.isprintable():
        raise UsageError(f'--option "{written}" is not NAME=VALUE', hint="Such as --option process-max=8.")
    name = re.sub("^repo-", "repo1-", written)
    if name == "repo1-target-time":
        raise UsageError(f"--option {written} is not allowed", hint="`pgctl setup --from-backup` has --as-of for that.")
    if name not in ALLOWED:
        raise UsageError(
            f"--option {written} is not allowed",
            detail="pgctl passes on only what is known to leave the backups complete and encrypted",
            hint=f"These are allowed: {', '.join(ALLOWED)}.",
        )
    pattern, expected = ALLOWED[name]
    if not re.fullmatch(pattern, value):
        raise UsageError(f"--option {written} must be {expected}")
    return name, value
