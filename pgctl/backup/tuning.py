"""Lists the options of pgBackRest that a user may set. None can lose WAL, leave it unencrypted, or send it elsewhere.

All others are refused, as pgBackRest has several spellings for some and only warns of one that it does not know. Each of
these but BLOCK_INCREMENTAL is in every supported version. Source: its configuration reference, 2.45 and 2.60.
"""

import re
from collections.abc import Iterable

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
    "repo1-block": _SWITCH,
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
_OF_EVERY_COMMAND = ("buffer-size", "io-timeout", "process-max")
_OF_UPLOADS = (*_OF_EVERY_COMMAND, "archive-timeout", "compress-level", "compress-type", "repo1-storage-upload-chunk-size")
_OF_BUNDLES = ("repo1-block", "repo1-bundle", "repo1-bundle-limit", "repo1-bundle-size")
ALLOWED_BY_COMMAND = {
    "archive-get": (*_OF_EVERY_COMMAND, "archive-async", "archive-get-queue-max", "archive-timeout"),
    "archive-push": (*_OF_UPLOADS, "archive-async"),
    "backup": (*_OF_UPLOADS, *_OF_BUNDLES, "db-timeout", "protocol-timeout", "resume", "start-fast"),
    "restore": (*_OF_EVERY_COMMAND, "protocol-timeout"),
}
"""The options that one command may have to itself. Those that lead to the repository must be the same for all."""
BLOCK_INCREMENTAL = "backup:repo1-block"
"""It always counts as an option of one command, so that an agent which would not check pgBackRest's version refuses it."""


def read_options(texts: Iterable[str]) -> tuple[dict[str, str], dict[str, str]]:
    """Returns the options of all commands by `NAME`, and those of one command by `COMMAND:NAME`. Raises UsageError."""
    options = dict(map(read_option, texts))
    if options.get(BLOCK_INCREMENTAL) == "n":  # that is the default, and pgBackRest 2.45 refuses the mere name
        del options[BLOCK_INCREMENTAL]
    if BLOCK_INCREMENTAL in options and options.get("backup:repo1-bundle", options.get("repo1-bundle")) == "n":
        raise UsageError("--option repo-block=y needs bundles", hint="Leave out --option repo-bundle=n.")
    of_one_command = {name: value for name, value in options.items() if ":" in name}
    return {name: value for name, value in options.items() if name not in of_one_command}, of_one_command


def read_option(text: str) -> tuple[str, str]:
    """Splits `[COMMAND:]NAME=VALUE` into the value and what precedes it. Raises UsageError unless the option is allowed."""
    written, _, value = text.removeprefix("--").partition("=")
    if not re.fullmatch("([a-z:-]+:)?[a-z][a-z0-9-]*", written) or not value or not value.isprintable():
        hint = "Such as --option archive-push:process-max=8."
        raise UsageError(f'--option "{written}" is not [COMMAND:]NAME=VALUE', hint=hint)
    command, _, name = written.rpartition(":")
    name = re.sub("^repo-", "repo1-", name)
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
    if not command:
        return BLOCK_INCREMENTAL if name == "repo1-block" else name, value
    commands = [other for other, names in ALLOWED_BY_COMMAND.items() if name in names]
    if command not in commands:
        alternatives = f", or name one of these: {', '.join(commands)}" if commands else ""
        raise UsageError(f"--option {written} is not allowed", hint=f"Leave out the command{alternatives}.")
    return f"{command}:{name}", value
