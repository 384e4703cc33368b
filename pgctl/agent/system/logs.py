"""Logging set-up: text and JSON formatters, levels, a rotating file. Only the two programs call it.

Other modules use `logging.getLogger` and never import this one. There is no thread and no queue: a line is written when it
is logged. Each call of `set_up` replaces the previous one, so a reload may change everything.
"""

import json
import logging
import os
import re
import sys
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Final

from pgctl.config.sections import LogSection
from pgctl.primitives.errors import ConfigError
from pgctl.primitives.escapes import escape, escape_lines

FILE: Final = "pgctl.log"
_DEFAULT_FORMAT: Final = "%(asctime)s %(levelname)s: %(message)s"
_FORMAT_FIELD: Final = re.compile(r"%\((\w+)\)")
_OWNER_MARK: Final = "pgctl"


class TextFormatter(logging.Formatter):
    """Writes one line for each record. Escapes control characters, so that a name cannot forge a line or control a terminal.

    A traceback follows if the section allows it; otherwise only the exception is appended.
    """

    def __init__(self, section: LogSection) -> None:
        shape = section.format if isinstance(section.format, str) and section.format else _DEFAULT_FORMAT
        super().__init__(shape, section.dateformat or None, defaults=dict(section.static_fields))
        self._tracebacks = _shows_tracebacks(section)

    def format(self, record: logging.LogRecord) -> str:
        told = logging.makeLogRecord(record.__dict__ | {"exc_info": None, "exc_text": None})
        if not record.exc_info:
            return super().format(told)
        if not self._tracebacks:
            return f"{super().format(told)} ({escape(_exception_summary(record))})"
        told.exc_text = escape_lines(self.formatException(record.exc_info))
        return super().format(told)

    def formatMessage(self, record: logging.LogRecord) -> str:
        record.message = escape(record.message)
        return super().formatMessage(record)


class JsonFormatter(logging.Formatter):
    """Writes one JSON object for each record: the configured fields, the `extra` values, and the static fields."""

    def __init__(self, section: LogSection) -> None:
        super().__init__(_DEFAULT_FORMAT, section.dateformat or None)
        self._fields = _json_fields(section.format)
        self._static = dict(section.static_fields)
        self._tracebacks = _shows_tracebacks(section)

    def format(self, record: logging.LogRecord) -> str:
        values = record.__dict__ | {"message": record.getMessage(), "asctime": self._time(record)}
        written: dict[str, object] = {shown: values.get(name) for name, shown in self._fields}
        written |= {key: value for key, value in record.__dict__.items() if key not in _STANDARD_ATTRIBUTES}
        written |= self._static
        if record.exc_info:
            written["exc_info"] = self.formatException(record.exc_info) if self._tracebacks else _exception_summary(record)
        return json.dumps(written, default=str)

    def _time(self, record: logging.LogRecord) -> str:
        if self.datefmt:
            return self.formatTime(record, self.datefmt)
        return datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds")


class WithoutRepeats(logging.Filter):
    """Drops a cycle's line that repeats the previous line of the log."""

    def __init__(self) -> None:
        super().__init__()
        self._last = ""

    def filter(self, record: logging.LogRecord) -> bool:
        text = record.getMessage()
        repeated = getattr(record, "cycle", False) and text == self._last
        self._last = text
        return not repeated


def check(section: LogSection) -> None:
    """Raises ConfigError for a level or a format that `set_up` could not use."""
    _parse_level("log.level", section.level)
    _parse_logger_levels(section.loggers)
    _make_formatter(section)


def set_up(section: LogSection) -> None:
    """Makes the root logger write as `section` says, to standard error or to `dir`/pgctl.log.

    A logger that an earlier call gave a level and this section does not name inherits again. Raises ConfigError.
    """
    level = _parse_level("log.level", section.level)
    levels = _parse_logger_levels(section.loggers)
    handler = _make_handler(section)
    handler.name = _OWNER_MARK
    handler.setFormatter(_make_formatter(section))
    if section.deduplicate_heartbeat_logs:
        handler.addFilter(WithoutRepeats())
    root = logging.getLogger()
    for old in [known for known in root.handlers if known.name == _OWNER_MARK]:
        root.removeHandler(old)
        old.close()
    root.addHandler(handler)
    root.setLevel(level)
    for name, known in list(logging.root.manager.loggerDict.items()):
        if isinstance(known, logging.Logger) and name not in levels and known.level and getattr(known, _OWNER_MARK, False):
            known.setLevel(logging.NOTSET)
    for name, wanted in levels.items():
        logger = logging.getLogger(name)
        logger.setLevel(wanted)
        setattr(logger, _OWNER_MARK, True)


def _make_handler(section: LogSection) -> logging.Handler:
    if not section.dir:
        return logging.StreamHandler(sys.stderr)
    from pgctl.agent.system.log_file import RotatingFile

    path = os.path.join(section.dir, FILE)
    try:
        return RotatingFile(path, section.mode, section.file_size, section.file_num)
    except OSError as error:
        detail = f"{path}: {error.strerror or error}"
        raise ConfigError("cannot open the log file", detail=detail, hint="Check log.dir: it must exist.") from error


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


def _parse_level(place: str, word: str) -> int:
    known = logging.getLevelNamesMapping()
    if word.isdecimal():
        return int(word)
    if (level := known.get(word.upper())) is None:
        raise ConfigError(f'{place} must be DEBUG, INFO, WARNING, ERROR or CRITICAL, not "{word}"')
    return level


def _json_fields(shape: object) -> tuple[tuple[str, str], ...]:
    """The pairs (field, name in the output) of a format list. For a text: the default fields and those like `%(name)s`."""
    if not isinstance(shape, tuple) or not shape:
        return tuple((name, name) for name in dict.fromkeys(_FORMAT_FIELD.findall(f"{_DEFAULT_FORMAT} {shape}")))
    pairs = (pair for item in shape for pair in (item.items() if isinstance(item, Mapping) else [(item, item)]))
    return tuple((str(name), str(shown)) for name, shown in pairs)


def _shows_tracebacks(section: LogSection) -> bool:
    """traceback_level DEBUG hides them unless the level is DEBUG too."""
    return section.traceback_level != "DEBUG" or section.level == "DEBUG"


def _exception_summary(record: logging.LogRecord) -> str:
    """The type and message of the record's exception, on one line."""
    error = record.exc_info[1] if isinstance(record.exc_info, tuple) else None
    return " ".join(f"{type(error).__name__}: {error}".split())


_STANDARD_ATTRIBUTES = frozenset({*logging.makeLogRecord({}).__dict__, "message", "asctime", "taskName"})
"""The attributes of every record. Any other was passed as `extra`."""
