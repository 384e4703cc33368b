"""The server's own complaints are found in its log, and nothing that a client has written."""

import csv
import io
import json
from types import SimpleNamespace

import pytest

from pgctl.model.diagnosis import Page
from pgctl.model.quotes import Quote, Subject
from pgctl.postgresql.config import parameters
from pgctl.postgresql.messages import complaints
from pgctl.postgresql.messages.complaints import Tally
from pgctl.postgresql.messages.entries import Parser
from pgctl.postgresql.messages.language import ENGLISH, Language
from pgctl.postgresql.messages.tail import NewText, Tail

TIME = "2026-12-29 14:02:11.123 UTC"
NO_SENDER = "could not connect to the primary server: FATAL:  number of connections exceeds max_wal_senders"
PREFIXES = {  # log_line_prefix, and what it prints for the server's own process and for a session
    "%m [%p] ": (f"{TIME} [7] ", f"{TIME} [9] "),
    "%m [%p] %q%u@%d ": (f"{TIME} [7] ", f"{TIME} [9] app@shop "),
    "%t [%p]: [%l-1] user=%u,db=%d,client=%h ": (
        "2026-12-29 14:02:11 UTC [7]: [1-1] user=,db=,client= ",
        "2026-12-29 14:02:11 UTC [9]: [1-1] user=app,db=shop,client=::1 ",
    ),
    "%-6p%b (100%%) ": ("7     walreceiver (100%) ", "9     client backend (100%) "),
    "": ("", ""),
}
OF_CLIENTS = (
    'ERROR:  invalid input syntax for type integer: "s3cr3t primary WAL"',
    "STATEMENT:  SELECT 's3cr3t\n\tFATAL:  could not start WAL streaming: s3cr3t'",
    "LOG:  statement: could not s3cr3t WAL",
    "LOG:  could not find s3cr3t in the WAL",
    "CONTEXT:  PL/pgSQL function s3cr3t() line 1 at RAISE",
    "STATEMENT:  SELECT s3cr3t()",
    'FATAL:  password authentication failed for user "s3cr3t primary"',
    "DETAIL:  s3cr3t",
)


def picked(text, prefix="%m [%p] ", language=ENGLISH, secrets=()):
    text = NewText(text) if isinstance(text, str) else text
    return list(complaints.pick(text.entries(Parser(prefix, language)), language, secrets))


def log(*lines):
    """Each line is a pid and its text, or a program's output."""
    return "".join(f"{line}\n" if isinstance(line, str) else f"{TIME} [{line[0]}] {line[1]}\n" for line in lines)


@pytest.mark.parametrize("prefix", PREFIXES)
def test_with_any_prefix_the_receiver_is_quoted_and_no_client(prefix):
    own, session = PREFIXES[prefix]
    text = f"{own}FATAL:  {NO_SENDER}\n\tand more\n" + "".join(f"{session}{line}\n" for line in OF_CLIENTS)
    (quote,) = picked(text, prefix)
    assert (quote.subject, quote.message, quote.detail) == ("server", " ".join(f"FATAL: {NO_SENDER} and more".split()), "")


def test_a_message_that_nobody_has_listed_is_quoted_if_the_postmaster_names_its_process():
    text = log(
        (7, 'FATAL:  58P01: directory "/fast" does not exist'),
        (7, "HINT:  Create this directory."),
        (7, "CONTEXT:  WAL redo at 0/3 for Tablespace/CREATE"),
        (8, 'FATAL:  database "typo" does not exist'),
        (1, "LOG:  startup process (PID 7) exited with exit code 1"),
    )
    assert picked(text) == [Quote("server", 'FATAL: directory "/fast" does not exist', "", "Create this directory.")]


def test_the_postmasters_own_last_word_is_quoted():
    text = log((1, 'FATAL:  could not open directory "pg_notify"'), (1, "LOG:  database system is shut down"))
    assert picked(text) == [Quote("server", 'FATAL: could not open directory "pg_notify"')]


def test_a_receiver_that_cannot_write_is_quoted():
    text = log((7, 'FATAL:  could not create file "pg_wal/xlogtemp.7"'), (9, 'FATAL:  role "pg_wal/" does not exist'))
    assert picked(text) == [Quote("server", 'FATAL: could not create file "pg_wal/xlogtemp.7"')]


def test_what_a_sound_server_logs_is_no_complaint():
    text = log(
        (7, "LOG:  invalid record length at 0/3000060: wanted 24, got 0"),
        (7, "LOG:  invalid magic number 0000 in WAL segment 000000010000000000000003"),
        (8, "LOG:  started streaming WAL from primary at 0/3000000 on timeline 1"),
        (8, "FATAL:  terminating walreceiver process due to administrator command"),
    )
    assert picked(text) == picked(text, "%m [%p] %q%u@%d ") == []


def test_a_crash_is_quoted_without_the_statement_that_ran():
    killed = "LOG:  server process (PID 9) was terminated by signal 11: Segmentation fault"
    (quote,) = picked(log((1, killed), (1, "DETAIL:  Failed process was running: SELECT 's3cr3t'")))
    assert quote == Quote("crash", " ".join(killed.split()))


def test_the_archiver_is_quoted_with_its_programs_output_and_without_its_command():
    text = log(
        "cp: cannot reach s3://me:hush1@bucket with AWS_SECRET_ACCESS_KEY=hush2 as our-password",
        (5, "LOG:  archive command failed with exit code 1"),
        (5, "DETAIL:  The failed archive command was: cp --secret hush3"),
    )
    (quote,) = picked(text, secrets=["our-password"])
    assert (quote.subject, quote.message) == ("archive", "LOG: archive command failed with exit code 1")
    assert quote.detail == "cp: cannot reach s3://me:(hidden)@bucket with AWS_SECRET_ACCESS_KEY=(hidden) as (hidden)"


def test_a_statement_in_an_unknown_language_is_not_taken_for_a_programs_output():
    text = log((9, "ANWEISUNG:  SELECT 's3cr3t'"), (5, "LOG:  archive command failed with exit code 1"))
    assert [quote.detail for quote in picked(text)] == [""]


def test_a_long_message_is_cut():
    (quote,) = picked(log((7, f"FATAL:  {NO_SENDER}{'x' * 9999}")))
    assert len(quote.message) < 600


def structured(kind, *records):
    if kind == "jsonlog":
        keys = ("backend_type", "user", "error_severity", "message", "hint")
        return "".join(json.dumps({"pid": 7, **dict(zip(keys, record, strict=True))}) + "\n" for record in records)
    out = io.StringIO()
    for process, user, severity, message, hint in records:
        row = [TIME, user, "", 7, *[""] * 7, severity, "XX000", message, "", hint, *[""] * 7, process]
        csv.writer(out, lineterminator="\n").writerow(row)
    return out.getvalue()


@pytest.mark.parametrize("kind", ["csvlog", "jsonlog"])
def test_a_structured_log_says_which_process_has_complained(kind):
    text = structured(
        kind,
        ("client backend", "app", "FATAL", "s3cr3t\nof the primary", ""),
        ("logical replication worker", "", "FATAL", "s3cr3t of the primary", ""),
        ("startup", "", "FATAL", 'something "new",\nin two lines', "Do this."),
        ("archiver", "", "LOG", "archive command failed with exit code 1", ""),
    )
    assert picked(NewText("cp: no such file\n", **{kind: f'the rest of a record",,\n{text}'})) == [
        Quote("server", 'FATAL: something "new", in two lines', "", "Do this."),
        Quote("archive", "LOG: archive command failed with exit code 1", "cp: no such file"),
    ]


GERMAN = Language({
    "PANIC": "PANIK",
    "HINT:  ": "TIPP:  ",
    "could not start WAL streaming: %s": "konnte WAL-Streaming nicht starten: %s",
    "%s (PID %d) was terminated by signal %d: %s": "%s (PID %d) wurde von Signal %d beendet: %s",
    "invalid page in block %u of relation %s": "ungültige Seite in Block %u von Relation %s",
})  # fmt: skip


def test_another_language_is_understood_and_quoted_as_it_is():
    text = log(
        (7, "FATAL:  konnte WAL-Streaming nicht starten: FEHLER:  kein Slot"),
        (7, "TIPP:  Legen Sie ihn an."),
        (1, "LOG:  Serverprozess (PID 9) wurde von Signal 9 beendet: Getötet"),
        (1, "DETAIL:  Der fehlgeschlagene Prozess führte aus: s3cr3t"),
        (9, "FATAL:  Datenbank »s3cr3t« existiert nicht"),
    )
    assert picked(text, language=GERMAN) == [
        Quote("server", "FATAL: konnte WAL-Streaming nicht starten: FEHLER: kein Slot", "", "Legen Sie ihn an."),
        Quote("crash", "LOG: Serverprozess (PID 9) wurde von Signal 9 beendet: Getötet"),
    ]


def test_damaged_pages_are_located_whoever_has_met_them():
    text = log(
        (9, "ERROR:  ung?ltige Seite in Block 3 von Relation base/5/16385"),
        (9, 'WARNING:  checksum verification failed in file "./base/5/16386.2", block 4: calculated 1F but expected 2E'),
        (9, "LOG:  statement: SELECT 'base/5/1', 7"),
    )
    pages = complaints.suspect_pages(Parser("%m [%p] ", GERMAN).stderr(text), GERMAN)
    assert list(pages) == [Page("base/5/16385", 3), Page("base/5/16386", 2 * 131072 + 4)]


def test_repetitions_are_counted_and_a_new_cause_replaces_the_old_one():
    tally = Tally()
    for second in (10, 11, 12):
        tally.add(Quote("server", f"FATAL: no WAL at 0/{second}A"), second)
    assert tally.latest(Subject.SERVER) == (Quote("server", "FATAL: no WAL at 0/12A", first=10, last=12, times=3),)
    tally.add(Quote("server", "FATAL: no slot"), 20)
    assert [quote.message for quote in tally.latest(Subject.SERVER)] == ["FATAL: no slot"]
    tally.forget(Subject.SERVER, before=21)
    assert tally.latest(Subject.SERVER) == ()


def test_the_tail_follows_the_collector_through_rotation_and_truncation(tmp_path):
    instance, tail = SimpleNamespace(data_dir=tmp_path, start_log=tmp_path / "server.log"), Tail()
    assert tail.read(instance) == NewText()
    started = "LOG:  starting PostgreSQL 15.1 on x86_64, compiled by gcc, 64-bit\n"
    (tmp_path / "Mon.log").write_text(f"of an earlier server\n{started}half a")
    (tmp_path / "current_logfiles").write_text("stderr Mon.log\n")
    assert (tail.read(instance).stderr, tail.read(instance).stderr) == (started, "")
    with (tmp_path / "Mon.log").open("ab") as file:
        file.write(b" line in Latin-1: \xfc\n")
    assert tail.read(instance).stderr == "half a line in Latin-1: ü\n"
    (tmp_path / "Mon.log").write_text("next week\n")
    assert tail.read(instance).stderr == "next week\n"
    (tmp_path / "Tue.csv").write_text("x" * 999_999 + "\nlast\n")
    (tmp_path / "Tue.log").write_text("output\n")
    (tmp_path / "current_logfiles").write_text(f"csvlog {tmp_path}/Tue.csv\n")
    assert tail.read(instance) == NewText("output\n", csvlog="last\n")


@pytest.mark.parametrize(
    ("configured", "expected"),
    [
        ({}, None),
        ({"log_destination": "syslog, CSVLOG"}, None),
        ({"log_destination": "syslog"}, "syslog,stderr"),
        ({"log_destination": "syslog", "logging_collector": "on"}, None),
        ({"log_destination": "syslog", "logging_collector": "on", "log_truncate_on_rotation": "on"}, "syslog,stderr"),
    ],
)
def test_a_server_that_logs_to_no_file_also_logs_to_stderr_unless_that_piles_up(configured, expected):
    assert parameters.readable_log(configured).get("log_destination") == expected
