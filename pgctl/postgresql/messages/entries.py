"""Parses the server's log in each of its formats. Reads no file.

An entry never keeps a statement or a context, which may hold a user's data. Source: PostgreSQL 15, 20.8 Error Reporting and
Logging; elog.c (send_message_to_server_log).
"""

import csv
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from pgctl.model.values import json_values
from pgctl.postgresql.messages.language import Language

DEFAULT_PREFIX = "%m [%p] "
_SEVERITIES = ("DEBUG", "INFO", "NOTICE", "WARNING", "ERROR", "LOG", "FATAL", "PANIC")
_ADDITIONS = ("DETAIL", "HINT", "QUERY", "CONTEXT", "LOCATION", "STATEMENT", "BACKTRACE")
_SESSION_ESCAPES = "udrh"
"""The escapes of log_line_prefix that are empty for a process without a client."""
_TIME = r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(?:\.\d+)? \S+?"
_LONGEST_PREFIX = 400
_CSV_COLUMNS = 24


class Entry(NamedTuple):
    """One message. `severity` is in English, and the texts are in the server's language."""

    severity: str
    message: str
    detail: str = ""
    hint: str = ""
    pid: int = 0
    process: str = ""
    """The type of the process, such as `walreceiver`. It is empty if the log does not say."""
    of_session: bool | None = None
    """Whether a client's session has logged it. It is None if the log does not say."""
    output: tuple[str, ...] = ()
    """The lines that a program, such as archive_command, wrote into the log just before."""


class Parser:
    """Parses the log of a server with this log_line_prefix and this language."""

    def __init__(self, prefix: str, language: Language) -> None:
        self.language = language
        labels = {name: f"{language.translate(name)}:  " for name in _SEVERITIES}
        labels |= {name: language.translate(f"{name}:  ") for name in _ADDITIONS}
        spellings = (f"(?P<{name}>{name}:  |{_with_any_accents(label)})" for name, label in labels.items())
        self._label = re.compile("|".join(spellings))
        self._prefix = re.compile(_prefix_pattern(prefix))
        self._tells_sessions = re.search(rf"%-?\d*[{_SESSION_ESCAPES}]|%q.", prefix) is not None

    def stderr(self, text: str) -> list[Entry]:
        entries: list[Entry] = []
        output: list[str] = []
        for line in re.split(r"\n(?!\t)", text):  # the server indents each further line of a message
            label = self._label.search(line, 0, _LONGEST_PREFIX)
            if label is None:
                output = [*output, line] if is_output(line) else []
                continue
            name, rest = label.lastgroup or "", line[label.end() :]
            if name in _SEVERITIES:
                message = re.sub(r"^[0-9A-Z]{5}: ", "", rest)  # log_error_verbosity = verbose adds the SQLSTATE
                entries.append(self._with_origin(Entry(name, message, output=tuple(output)), line[: label.start()]))
            elif entries and self._with_origin(entries[-1], line[: label.start()]).pid == entries[-1].pid:
                entries[-1] = _with_addition(entries[-1], name, rest)
            output = []
        return entries

    def _with_origin(self, entry: Entry, prefix: str) -> Entry:
        match = self._prefix.fullmatch(prefix)
        if match is None:  # the setting has changed since
            return entry
        fields = {name: (value or "").strip() for name, value in match.groupdict().items()}
        of_session = any(fields.get(escape) for escape in (*_SESSION_ESCAPES, "q")) if self._tells_sessions else None
        return entry._replace(pid=int(fields.get("p") or 0), process=fields.get("b", ""), of_session=of_session)

    def csvlog(self, text: str) -> Iterator[Entry]:
        for record in re.split(rf"\n(?={_TIME},)", text):  # the text may begin in the middle of a record
            with suppress(csv.Error, ValueError):
                row = next(csv.reader([record.rstrip("\n")]), [])
                if len(row) >= _CSV_COLUMNS and (label := self._label.match(f"{row[11]}:  ")):
                    of_session = bool(row[1] or row[4] or row[19])  # the user, the client's address, the statement
                    yield Entry(label.lastgroup or "", row[13], row[14], row[15], int(row[3]), row[23], of_session)

    def jsonlog(self, text: str) -> Iterator[Entry]:
        for line in text.split("\n"):
            record = json_values.fields(json_values.load(line))
            if label := self._label.match(f"{record.get('error_severity')}:  "):
                message, detail, hint = (json_values.text(record.get(key)) or "" for key in ("message", "detail", "hint"))
                process = json_values.text(record.get("backend_type")) or ""
                of_session = any(record.get(key) for key in ("user", "remote_host", "statement"))
                yield Entry(
                    label.lastgroup or "", message, detail, hint, json_values.number(record.get("pid")), process, of_session
                )


def is_output(line: str) -> bool:
    """Returns whether a line is a program's output. The server's own have a label, which may be in an unknown language."""
    return bool(line.strip()) and not line.startswith("\t") and re.search(r":  | : |\uff1a", line) is None


def _with_addition(entry: Entry, name: str, text: str) -> Entry:
    if name == "DETAIL":
        return entry._replace(detail=text)
    if name == "HINT":
        return entry._replace(hint=text)
    return entry._replace(of_session=True) if name in ("STATEMENT", "QUERY") else entry


def _with_any_accents(label: str) -> str:
    """Returns a pattern for the label that also fits where the server has written `?` for what is not ASCII."""
    return "".join(re.escape(letter) if letter.isascii() else f"[{letter}?]" for letter in label)


def _prefix_pattern(prefix: str) -> str:
    """Returns a pattern for what log_line_prefix prints. Its groups are named after the escapes."""
    parts: list[str] = []
    seen: set[str] = set()
    for literal, padding, escape in re.findall(r"([^%]+)|%(-?\d*)(.?)", prefix, re.DOTALL):
        if literal or escape == "%":
            parts.append(re.escape(literal or escape))
        elif escape == "q":
            parts.append("" if escape in seen else "(?P<q>")
        else:
            value = _TIME if escape in ("m", "t", "s") else r"\d+" if escape == "p" else ".*?"
            is_named = escape in (*_SESSION_ESCAPES, "p", "b") and escape not in seen
            space = " *" if padding else ""
            parts.append(f"{space}(?P<{escape}>{value}){space}" if is_named else f"{space}{value}{space}")
        seen.add(escape)
    return "".join(parts) + (")?" if "q" in seen else "")
