"""Parses the server's log in each of its formats. It reads no file.

In the format stderr, a line consists of the *prefix* that log_line_prefix prints, a *label* such as `ERROR:  `, and a text.
A *record* is a message with its *additions*, such as DETAIL and HINT. Each record becomes an `Entry`.

An entry never keeps a statement or a context, which may hold a user's data. The log is decoded record by record,
because each process writes in its own encoding.

A client can get any text into the log, so only the entries of the server's own processes may be quoted. In doubt, a record
counts as one of a client's session (`Entry.of_session`).

Source: PostgreSQL 15, 20.8 Error Reporting and Logging; elog.c.
"""

import re
from typing import NamedTuple

from pgctl.model.values import json_values
from pgctl.postgresql.messages.language import ENGLISH, Language

DEFAULT_PREFIX = "%m [%p] "
OUTPUT = "OUTPUT"
"""The severity of a line that a program, such as archive_command, has written into the log."""
_SEVERITIES = ("DEBUG", "INFO", "NOTICE", "WARNING", "ERROR", "LOG", "FATAL", "PANIC")
_ADDITIONS = ("DETAIL", "HINT", "QUERY", "CONTEXT", "LOCATION", "STATEMENT", "BACKTRACE")
_ANY_LABEL = r":  |[A-Z] : |\uff1a"
"""Matches the end of a label in any language, also in one whose catalog was not found."""
_TIME = r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d(?:\.\d+)? \S+?"
_NAME = r"\S.{0,62}?"
"""These match a timestamp, and the name of a user, a database or an application."""
_SESSION_ESCAPES = {"u": _NAME, "d": _NAME, "a": _NAME, "r": r"\S+", "h": r"\S+"}
"""What these escapes of log_line_prefix print for a session. For other processes they print nothing."""
_OTHER_ESCAPES = {"m": _TIME, "t": _TIME, "s": _TIME, "p": r"\d{1,9}", "b": ".*?", "i": ".*?", "%": "%", "q": ""}
"""What these escapes of log_line_prefix print for any process."""
LONGEST_PREFIX = 400
"""A label is searched for only in so many bytes at the start of a line."""
_CSV_COLUMNS = (
    "log_time", "user_name", "database_name", "process_id", "connection_from", "session_id", "session_line_num",
    "command_tag", "session_start_time", "virtual_transaction_id", "transaction_id", "error_severity", "sql_state_code",
    "message", "detail", "hint", "internal_query", "internal_query_pos", "context", "query", "query_pos", "location",
    "application_name", "backend_type",
)  # fmt: skip
_CSV_FIELD = r'("(?:[^"]++|"")*+"|[^,"\n]*),'
"""Matches a quoted or an unquoted column of csvlog, and its comma."""
_CSV_RECORD = rf'{_CSV_FIELD * 23}("[^"]+")'
"""Matches the first 24 columns of csvlog.

A record that a client has forged in a statement has its quotes doubled, and does not match.
"""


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
    language: Language = ENGLISH
    is_of_function: bool = False
    """Whether a user's function has raised the message. Such a function can choose any text."""

    @property
    def english(self) -> str:
        """Returns the message, or the format string from which it was translated."""
        return self.language.original(self.message)


class Parser:
    """Parses a log in the format `kind`, of a server with this log_line_prefix and this language."""

    def __init__(self, kind: str = "stderr", prefix: str = "", language: Language = ENGLISH) -> None:
        self.kind = kind
        self.language = language
        self._labels = _labels(language)
        """The English name of each label, by the bytes with which it appears in the log."""
        self._label_pattern = re.compile(b"|".join(map(re.escape, self._labels)))
        # The server's own processes print the prefix only up to `%q`.
        self._server_prefix = _prefix_pattern(prefix.partition("%q")[0], of_session=False)
        self._session_prefix = _prefix_pattern(prefix, of_session=True)
        self.boundary = self._boundary_pattern()
        """Matches the newline in front of a record."""

    def _boundary_pattern(self) -> re.Pattern[bytes]:
        if self.kind == "stderr":  # a line begins a record unless it is indented, or its first label is that of an addition
            addition_label = b"|".join(re.escape(label) for label, name in self._labels.items() if name in _ADDITIONS)
            up_to_first_label = rb"(?>.{0,%d}?(?=%b))" % (LONGEST_PREFIX, self._label_pattern.pattern)
            return re.compile(b"\n" + rb"(?!\t|%b(?:%b))" % (up_to_first_label, addition_label))
        if self.kind == "csvlog":  # a record begins with a timestamp
            return re.compile(f"\n(?={_TIME},)".encode())
        return re.compile(b"\n")  # in jsonlog each line is a record

    def entries(self, records: bytes) -> list[Entry]:
        parse = {"stderr": self._parse_stderr, "csvlog": self._parse_csvlog, "jsonlog": self._parse_jsonlog}[self.kind]
        parsed = (parse(record) for record in self.boundary.split(records) if record.strip())
        return [entry._replace(language=self.language) for entry in parsed if entry and entry.severity not in _ADDITIONS]

    def _parse_stderr(self, record: bytes) -> Entry | None:
        """Joins a message and its additions into one entry. Returns None if its first line cannot be parsed."""
        entry, *additions = map(self._parse_line, re.split(rb"\n(?!\t)", record))  # the server indents each further line
        if entry is None:
            return None
        added_texts = {line.severity: line.message for line in additions if line and line.pid == entry.pid}
        is_of_function = _is_of_function(added_texts.get("CONTEXT", ""))
        is_raised_by_function = entry.severity == "LOG" and is_of_function
        has_unclear_line = None in additions
        has_statement = "STATEMENT" in added_texts or "QUERY" in added_texts
        # A statement shows a session, and so does a function's RAISE LOG. A line that is unclear may hide a statement.
        if has_unclear_line or is_raised_by_function or has_statement:
            entry = entry._replace(of_session=True)
        return entry._replace(
            detail=added_texts.get("DETAIL", ""), hint=added_texts.get("HINT", ""), is_of_function=is_of_function
        )

    def _parse_line(self, line: bytes) -> Entry | None:
        """Parses one labelled line with its indented continuation, or a line of a program's output.

        Returns None if it is unclear where the prefix ends: a client chooses its user, database and application names,
        which may look like a label.
        """
        labels = list(self._label_pattern.finditer(line.partition(b"\n")[0], 0, LONGEST_PREFIX))
        # A line without a known label is a program's output, unless it seems to have a label in another language.
        if not labels:
            return None if re.search(_ANY_LABEL, _decode(line)) else Entry(OUTPUT, _decode(line))
        # The text before a label must be the prefix: as a server process prints it, or as a session does.
        server_match = self._server_prefix.fullmatch(line, 0, labels[0].start())
        session_match, *later_matches = (self._session_prefix.fullmatch(line, 0, label.start()) for label in labels)
        prefix_shows_sessions = self._server_prefix != self._session_prefix  # it has `%q`, or an escape such as `%u`
        prefix = session_match or server_match  # there is none before the server has read its configuration
        # The first label may be a part of a client's name if the prefix could also end at a later one, or ends at none.
        is_ambiguous = len(labels) > 1 and (any(later_matches) or not prefix)
        if prefix_shows_sessions and is_ambiguous:
            return None
        fields = prefix.groupdict() if prefix else {}  # `p` is the pid, and `b` the type of the process
        first_label = labels[0]
        text = _decode(line[first_label.end() :])
        return Entry(
            severity=self._labels[first_label[0]],
            message=re.sub(r"^[0-9A-Z]{5}: ", "", text),  # log_error_verbosity may add the SQLSTATE
            pid=int(fields.get("p", 0)),
            process=_decode(fields.get("b", b"")).strip(),
            of_session=bool(session_match) if prefix and prefix_shows_sessions else None,
        )

    def _parse_csvlog(self, record: bytes) -> Entry | None:
        match = re.match(_CSV_RECORD, _decode(record))
        if match is None:
            return None
        raw_row = dict(zip(_CSV_COLUMNS, match.groups(), strict=True))
        if not raw_row["process_id"].isdecimal():
            return None
        row = {column: _unquote_csv(field) for column, field in raw_row.items()}
        return Entry(
            severity=self._english_severity(row["error_severity"]),
            message=row["message"],
            detail=row["detail"],
            hint=row["hint"],
            pid=int(row["process_id"][:9]),
            process=row["backend_type"],
            of_session=bool(row["user_name"] or row["connection_from"] or row["query"]),
            is_of_function=_is_of_function(row["context"]),
        )

    def _parse_jsonlog(self, record: bytes) -> Entry | None:
        row = json_values.fields(json_values.load(_decode(record)))

        def text(key: str) -> str:
            return json_values.text(row.get(key)) or ""

        return Entry(
            severity=self._english_severity(text("error_severity")),
            message=text("message"),
            detail=text("detail"),
            hint=text("hint"),
            pid=json_values.number(row.get("pid")),
            process=text("backend_type"),
            of_session=any(row.get(key) for key in ("user", "remote_host", "statement")),
            is_of_function=_is_of_function(text("context")),
        )

    def _english_severity(self, word: str) -> str:
        return self._labels.get(f"{word}:  ".encode(errors="replace"), "")


def _unquote_csv(field: str) -> str:
    return field[1:-1].replace('""', '"') if field.startswith('"') else field


def _is_of_function(context: str) -> bool:
    """Returns whether a context has a procedural language, such as PL/pgSQL. No translation changes those names."""
    return "PL/" in context


def _labels(language: Language) -> dict[bytes, str]:
    """Returns the English name for each spelling of a label. In the C locale a server writes `?` for what is not ASCII."""
    labels: dict[bytes, str] = {}
    for name in (*_SEVERITIES, *_ADDITIONS):
        labels[f"{name}:  ".encode()] = name
        # PostgreSQL translates the label of an addition with its colon, and a severity without.
        translated = language.translate(f"{name}:  ") if name in _ADDITIONS else f"{language.translate(name)}:  "
        for encoding in ("utf-8", "latin-1", "ascii"):
            labels.setdefault(translated.encode(encoding, "replace"), name)
    return labels


def _prefix_pattern(prefix: str, *, of_session: bool) -> re.Pattern[bytes]:
    """Returns a pattern for what log_line_prefix prints, with the groups `p` and `b` if it has those escapes."""
    values = _OTHER_ESCAPES | (_SESSION_ESCAPES if of_session else dict.fromkeys(_SESSION_ESCAPES, ""))
    pattern = ""
    # Each piece of the setting is literal text, or an escape with an optional padding, such as `%-10u`.
    for literal, padding, escape in re.findall(r"([^%]+)|%(-?\d*)(.?)", prefix, re.DOTALL):
        value = re.escape(literal) or values.get(escape, r"\S*?")  # any other escape prints one word at most
        # Only the first `%p` and `%b` are captured, because a group's name must be unique.
        if escape in ("p", "b") and f"(?P<{escape}>" not in pattern:
            value = f"(?P<{escape}>{value})"
        pattern += f" *{value} *" if padding else value
    return re.compile(pattern.encode(errors="replace"))


def _decode(text: bytes) -> str:
    try:
        return text.decode()
    except UnicodeDecodeError:
        return text.decode("latin-1")
