"""Sets up logging from the section `log`: the text or JSON format, the levels, and a rotating file.

Only the agent's main program imports this module; other modules use `logging.getLogger`. There is no thread and no queue: a
line is written when it is logged. Each call of `set_up` replaces the previous one, so a reload may change everything.
"""

import errno
import json
import logging
import os
import re
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from datetime import UTC, datetime
from io import TextIOWrapper
from logging.handlers import RotatingFileHandler
from typing import Final

from pgctl.config.sections import LogSection
from pgctl.primitives.errors import ConfigError
from pgctl.primitives.escapes import escape, escape_lines

FILE: Final = "pgctl.log"
_DIRECTORY_HINT: Final = "Check log.dir: it must exist, and be writable for the agent's user."
_DEFAULT_FORMAT: Final = "%(asctime)s %(levelname)s: %(message)s"
_FORMAT_FIELD: Final = re.compile(r"%\((\w+)\)")
"""This matches a field in a format, such as `%(message)`."""
_HANDLER_NAME: Final = "pgctl"
"""`set_up` gives its handler this name, so that its next call can replace it."""
_LEVEL_WAS_SET: Final = "pgctl"
"""`set_up` sets this attribute on each logger whose level it sets, so that its next call can reset the level."""
_STANDARD_ATTRIBUTES = frozenset({*logging.makeLogRecord({}).__dict__, "message", "asctime", "taskName"})
"""The attributes of every record. Any other was passed as `extra`."""


class TextFormatter(logging.Formatter):
    """Writes one line for each record. Escapes control characters, so that a name cannot forge a line or control a terminal.

    A traceback follows if the section allows it; otherwise only the exception is appended.
    """

    def __init__(self, section: LogSection) -> None:
        line_format = section.format if isinstance(section.format, str) and section.format else _DEFAULT_FORMAT
        super().__init__(line_format, section.dateformat or None, defaults=dict(section.static_fields))
        self._with_tracebacks = _shows_tracebacks(section)

    def format(self, record: logging.LogRecord) -> str:
        # The base class would append the traceback unescaped, so it gets a copy of the record without the exception.
        copy = logging.makeLogRecord(record.__dict__ | {"exc_info": None, "exc_text": None})
        if not record.exc_info:
            return super().format(copy)
        if not self._with_tracebacks:
            return f"{super().format(copy)} ({escape(_exception_summary(record))})"
        copy.exc_text = escape_lines(self.formatException(record.exc_info))
        return super().format(copy)

    def formatMessage(self, record: logging.LogRecord) -> str:
        record.message = escape(record.message)
        return super().formatMessage(record)


class JsonFormatter(logging.Formatter):
    """Writes one JSON object for each record: the configured fields, the `extra` values, and the static fields."""

    def __init__(self, section: LogSection) -> None:
        super().__init__(_DEFAULT_FORMAT, section.dateformat or None)
        self._fields = _json_fields(section.format)
        self._static_fields = dict(section.static_fields)
        self._with_tracebacks = _shows_tracebacks(section)

    def format(self, record: logging.LogRecord) -> str:
        values = record.__dict__ | {"message": record.getMessage(), "asctime": self._time(record)}
        entry: dict[str, object] = {output_name: values.get(name) for name, output_name in self._fields}
        extra_values = {key: value for key, value in record.__dict__.items() if key not in _STANDARD_ATTRIBUTES}
        entry |= extra_values
        entry |= self._static_fields
        if record.exc_info:
            exception_text = self.formatException(record.exc_info) if self._with_tracebacks else _exception_summary(record)
            entry["exc_info"] = exception_text
        return json.dumps(entry, default=str)

    def _time(self, record: logging.LogRecord) -> str:
        if self.datefmt:
            return self.formatTime(record, self.datefmt)
        return datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds")


class WithoutRepeats(logging.Filter):
    """Drops a cycle's line that repeats the previous line of the log."""

    def __init__(self) -> None:
        super().__init__()
        self._previous_text = ""

    def filter(self, record: logging.LogRecord) -> bool:
        text = record.getMessage()
        is_line_of_cycle = getattr(record, "cycle", False)  # `cycle_log` passes this as `extra`
        repeated = is_line_of_cycle and text == self._previous_text
        self._previous_text = text
        return not repeated


def check(section: LogSection) -> None:
    """Raises ConfigError for a level or a format that `set_up` could not use."""
    _parse_level("log.level", section.level)
    _parse_logger_levels(section.loggers)
    _make_formatter(section)


def check_file(section: LogSection) -> None:
    """Raises ConfigError if this user could not write the log file. It creates nothing."""
    path = os.path.join(section.dir, FILE)
    if section.dir and not os.access(path if os.path.exists(path) else section.dir, os.W_OK):
        raise ConfigError(f"cannot write {path}", detail=os.strerror(errno.EACCES), hint=_DIRECTORY_HINT)


def set_up(section: LogSection) -> None:
    """Makes the root logger write as `section` says, to standard error or to `dir`/pgctl.log. Raises ConfigError."""
    with set_up_after(section):
        pass


@contextmanager
def set_up_after(section: LogSection) -> Iterator[None]:
    """Does what `set_up` does once the block has succeeded. All that can fail, with ConfigError, comes before the block."""
    root_level = _parse_level("log.level", section.level)
    levels = _parse_logger_levels(section.loggers)
    formatter = _make_formatter(section)
    handler = _make_handler(section)
    try:
        yield
    except BaseException:
        handler.close()
        raise
    handler.name = _HANDLER_NAME
    handler.setFormatter(formatter)
    if section.deduplicate_heartbeat_logs:
        handler.addFilter(WithoutRepeats())
    root = logging.getLogger()
    for old_handler in list(root.handlers):
        if old_handler.name == _HANDLER_NAME:
            root.removeHandler(old_handler)
            old_handler.close()
    root.addHandler(handler)
    root.setLevel(root_level)
    _set_logger_levels(levels)


def _set_logger_levels(levels: Mapping[str, int]) -> None:
    """Sets the levels of the named loggers. A logger that only an earlier call has named inherits its level again."""
    for name, logger in list(logging.root.manager.loggerDict.items()):
        was_set_earlier = getattr(logger, _LEVEL_WAS_SET, False)
        if isinstance(logger, logging.Logger) and was_set_earlier and logger.level and name not in levels:
            logger.setLevel(logging.NOTSET)
    for name, level in levels.items():
        logger = logging.getLogger(name)
        logger.setLevel(level)
        setattr(logger, _LEVEL_WAS_SET, True)


class _RotatingFile(RotatingFileHandler):
    """Sets the configured mode on each new file before the first line is written."""

    def __init__(self, path: str, mode: int | None, max_bytes: int, backup_count: int) -> None:
        self._mode = mode
        super().__init__(path, mode="a", maxBytes=max_bytes, backupCount=backup_count, encoding="utf-8")

    def _open(self) -> TextIOWrapper:
        stream = super()._open()
        if self._mode is not None:
            os.fchmod(stream.fileno(), self._mode)
        return stream


def _make_handler(section: LogSection) -> logging.Handler:
    if not section.dir:
        return logging.StreamHandler(sys.stderr)
    path = os.path.join(section.dir, FILE)
    try:
        return _RotatingFile(path, section.mode, section.file_size, section.file_num)
    except OSError as error:
        detail = f"{path}: {error.strerror or error}"
        raise ConfigError("cannot open the log file", detail=detail, hint=_DIRECTORY_HINT) from error


def _make_formatter(section: LogSection) -> logging.Formatter:
    """Builds the formatter and tries it once, because an unknown field would fail on every line."""
    try:
        formatter = JsonFormatter(section) if section.type == "json" else TextFormatter(section)
        formatter.format(logging.makeLogRecord({}))
    except (ValueError, TypeError) as error:
        raise ConfigError("log.format cannot be used", detail=str(error)) from error
    return formatter


def _parse_logger_levels(loggers: Mapping[str, str]) -> dict[str, int]:
    return {name: _parse_level(f"log.loggers.{name}", word) for name, word in loggers.items()}


def _parse_level(setting: str, word: str) -> int:
    levels_by_name = logging.getLevelNamesMapping()
    if word.isdecimal():
        return int(word)
    if (level := levels_by_name.get(word.upper())) is None:
        raise ConfigError(f'{setting} must be DEBUG, INFO, WARNING, ERROR or CRITICAL, not "{word}"')
    return level


def _json_fields(log_format: object) -> tuple[tuple[str, str], ...]:
    """Returns the fields of a JSON line, each as its name in the log record and its name in the output.

    `log.format` may be a list whose items are a field, or a mapping that renames fields. If it is a text, the result has the
    default fields and those that the text names, as in `%(name)s`.
    """
    if not isinstance(log_format, tuple) or not log_format:  # it is a text, or an empty list
        distinct_names = dict.fromkeys(_FORMAT_FIELD.findall(f"{_DEFAULT_FORMAT} {log_format}"))
        return tuple((name, name) for name in distinct_names)
    fields: list[tuple[str, str]] = []
    for item in log_format:
        if isinstance(item, Mapping):
            fields.extend((str(name), str(output_name)) for name, output_name in item.items())
        else:
            fields.append((str(item), str(item)))
    return tuple(fields)


def _shows_tracebacks(section: LogSection) -> bool:
    """Returns whether tracebacks are logged. A traceback_level of DEBUG hides them unless the level is DEBUG too."""
    return section.traceback_level != "DEBUG" or section.level == "DEBUG"


def _exception_summary(record: logging.LogRecord) -> str:
    """Returns the type and message of the record's exception, on one line."""
    error = record.exc_info[1] if isinstance(record.exc_info, tuple) else None
    return " ".join(f"{type(error).__name__}: {error}".split())
