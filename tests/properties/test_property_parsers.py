"""Properties of the parsers: any input is read, or refused in words, and what is in effect can be used."""

import re
import ssl
from collections.abc import Callable
from datetime import UTC, datetime
from functools import partial
from types import SimpleNamespace

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from pgctl.agent.api import routes
from pgctl.agent.api.access import Requester
from pgctl.agent.api.connection import Connection
from pgctl.agent.api.routes import HttpRequest, parse_request
from pgctl.agent.api.waits import Steps, Turns
from pgctl.agent.api.wire import Wire
from pgctl.agent.shared.command_queue import Reply
from pgctl.cli.commands.control import edit_config
from pgctl.cli.output import formats, times
from pgctl.config import dcs_url
from pgctl.config.sections import RestSection
from pgctl.model.documents import cluster_documents
from pgctl.model.settings import managed_parameters, postgresql_section, settings_document, settings_table
from pgctl.model.stored import sync
from pgctl.model.stored.sync import SyncNames
from pgctl.model.values import addresses, json_values, plain_values
from pgctl.primitives import units
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.errors import ConfigError, UsageError
from pgctl.rest import certificates
from tests.properties.documents import JSON
from tests.unit.agent.all_handlers import HANDLERS

ODD_TEXTS = st.text(st.characters(codec=None), max_size=30)
"""Halves of surrogate pairs and control characters too."""
NUMBERS = st.one_of(
    st.from_regex(r"[-+]?[0-9]{1,400}(\.[0-9]{1,3})?([eE][-+]?[0-9]{1,4})? ?(kB|MB|TB|ms|min|d|x)?", fullmatch=True),
    st.from_regex(r"0[xX][0-9a-fA-F]{1,400}", fullmatch=True),
    st.floats(),
    st.integers(),
    ODD_TEXTS,
)

# --- numbers and settings ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize("parse", [units.parse_bytes, units.parse_seconds, units.parse_int])
@given(value=NUMBERS)
@example(value="1e400")
@example(value=float("inf"))
def test_a_number_is_finite_or_refused(parse: Callable[[object], float], value: object) -> None:
    try:
        found = parse(value)
    except ValueError:
        return
    assert abs(found) < float("inf")


@given(NUMBERS)
def test_a_managed_parameter_is_what_postgresql_takes(value: object) -> None:
    for each in managed_parameters.COMMAND_LINE:
        text = each.text(value)
        assert text.isascii() and len(text) < 12


NAMES = st.sampled_from(["max_connections", "work_mem", "a\x00"]) | ODD_TEXTS
PARAMETERS = st.dictionaries(NAMES, NUMBERS, max_size=3)
DOCUMENTS = st.fixed_dictionaries(
    {},
    optional={
        **{row.name: NUMBERS for row in settings_table.TABLE if row.name != "postgresql"},
        "postgresql": st.fixed_dictionaries({}, optional={"parameters": PARAMETERS, "pg_hba": st.lists(ODD_TEXTS)}),
    },
)


@given(DOCUMENTS, DOCUMENTS)
def test_settings_in_force_can_be_used_and_written(first: dict[str, object], second: dict[str, object]) -> None:
    before, _ = settings_document.read(first)
    found, _ = settings_document.read(second, before)
    in_force = {name: getattr(found, name) for name in settings_table.BY_NAME if name != "standby_cluster"}
    assert not list(plain_values.errors(in_force))
    json_values.dump(in_force).encode()
    if not settings_document.unusable_value_errors(second):
        assert not [note for note in settings_document.errors(second) if "which is no" in note]


# --- what people write, and certificates ------------------------------------------------------------------------------

YAML = st.lists(
    st.sampled_from([
        "a", "b: ", "- ", "\n", "\n  ", "{", "}", "[", "]", ", ", ": ", "&a ", "*a", "<<: ", "? ", "!!bool ", "!!int ",
        "!!float ", "!!timestamp ", "!!binary ", "!!set ", "!!omap ", "''", '"', "2001-99-99", "0x_", "1e999", "|", ">",
        "#", "%", "---", "\t",
    ])
    | ODD_TEXTS,
    max_size=12,
).map("".join)  # fmt: skip


@given(YAML)
@example("!!bool x")
@example("!!int ''")
@example("!!timestamp x")
@example("a: &a [*a]")
def test_yaml_is_a_value_with_an_end_or_refused(text: str) -> None:
    try:
        value = edit_config.assign({}, f"x={text}")
    except ConfigError as refused:
        assert refused.detail
        return
    formats.to_yaml(value)


def words(*known: str) -> st.SearchStrategy[str]:
    return st.lists(st.sampled_from(known) | ODD_TEXTS, max_size=6).map("".join)


TIMES = words(
    "now",
    "+",
    "-",
    "5 ",
    "min",
    "d",
    "12:30",
    "25:61",
    "2030-02-30",
    "01.02.2030",
    "T",
    "Z",
    "+25:00",
    " UTC",
    " CET",
    "../",
    "1e9",
)
URLS = words(
    "etcd3://",
    "consul://",
    "zookeeper://",
    "kubernetes://",
    "sqlite:",
    "a",
    ":2379",
    ",",
    "/",
    "?",
    "=",
    "[::1]",
    "[",
    "%zz",
    "u:p@",
)
NOW = datetime(2030, 1, 1, tzinfo=UTC)


@pytest.mark.parametrize("parse", [times.parse, times.parse_past])
@given(text=TIMES)
@example(text="1000000d")
def test_a_time_is_one_or_wrong_usage(parse: Callable[[str, datetime], datetime | None], text: str) -> None:
    try:
        parse(text, NOW)
    except UsageError:
        return


@given(URLS)
def test_the_address_of_a_store_is_one_or_a_wrong_configuration(url: str) -> None:
    try:
        dcs_url.section(url, {})
    except ConfigError:
        return


@given(st.binary(max_size=60))
def test_a_certificate_has_an_end_or_is_none(der: bytes) -> None:
    try:
        certificates.expiry_times(ssl.DER_cert_to_PEM_cert(der))
    except ValueError:
        return


# --- documents of the store -------------------------------------------------------------------------------------------


@given(ODD_TEXTS | JSON.map(json_values.dump))
def test_what_was_read_from_the_store_can_be_written_again(text: str) -> None:
    json_values.dump(json_values.load(text)).encode()
    cluster_documents.write_member(cluster_documents.read_member("a", text)).encode()


# --- the head of a request --------------------------------------------------------------------------------------------

LINES = st.one_of(
    st.sampled_from([
        b"GET /primary HTTP/1.1", b"PATCH /config?force=1 HTTP/1.1", b"Host: x", b"Content-Length: 5", b"Content-Length: -1",
        b"Content-Length: 99999999999", b"Transfer-Encoding: chunked", b"Expect: 100-continue", b"Connection: close",
        b"Authorization: Basic \xff", b"", b"", b"5", b"hello", b"0",
    ]),
    st.binary(max_size=40),
)  # fmt: skip


class Answering:
    """In place of the handler: takes every request, and answers with what it asks for."""

    clock = SystemClock()
    options = SimpleNamespace(headers={"Server": "pgctl"}, section=RestSection())

    parse = staticmethod(partial(parse_request, all_handlers=HANDLERS))

    def identify(self, requester):
        yield from ()
        return requester

    def refusal(self, request: HttpRequest, requester: Requester) -> Steps[None]:
        yield from ()

    def answer(self, request: HttpRequest, requester: Requester, balancer_state: str) -> Steps[Reply]:
        yield from ()
        return Reply(200, repr((request, requester)))


class Sending:
    """In place of a socket: a client that sends these parts, and then no more."""

    def __init__(self, parts: list[bytes]) -> None:
        self.parts = [*parts]
        self.answers = b""
        self.setblocking = self.shutdown = lambda *_: None

    def recv(self, _: int) -> bytes:
        return self.parts.pop(0) if self.parts else b""

    def send(self, data: memoryview) -> int:
        self.answers += data
        return len(data)


def read(parts: list[bytes]) -> bytes:
    """What a connection answers, with the bytes in these parts."""
    client = Sending(parts)
    wire = Wire(client, None, Answering.clock)
    for _wait in Connection(wire, "192.0.2.2", Answering(), Turns(1), local=False).steps:
        pass  # this client is always ready
    return re.sub(rb"Date: .*", b"", client.answers)


@given(st.lists(LINES, max_size=12), st.lists(st.integers(0, 300), max_size=5))
def test_a_request_is_the_same_however_it_arrives(lines: list[bytes], cuts: list[int]) -> None:
    raw = b"\r\n".join(lines)
    ends = [0, *sorted(min(cut, len(raw)) for cut in cuts), len(raw)]
    parts = [raw[start:end] for start, end in zip(ends, ends[1:], strict=False) if end > start]
    assert read(parts) == read([raw] if raw else [])
    assert b"internal error" not in read(parts)


def test_a_request_that_arrives_byte_by_byte_is_answered() -> None:
    raw = b"PATCH /config HTTP/1.1\r\nContent-Length: 5\r\n\r\nhello"
    answer = read([bytes([each]) for each in raw])
    assert answer.startswith(b"HTTP/1.1 200") and b"body=b'hello'" in answer


@given(st.text(), ODD_TEXTS)
def test_any_target_is_a_path(method: str, target: str) -> None:
    request = routes.parse_request(method, target, HANDLERS)
    assert request.path.startswith("/") and request.endpoint.count("/") == 1


# --- connection strings, addresses, names, pg_hba ---------------------------------------------------------------------


@given(ODD_TEXTS)
def test_no_text_stops_a_parser_of_one_line(text: str) -> None:
    addresses.split(text, 5432)
    addresses.host_port(text)
    sync.parse_sync_names(text)
    assert isinstance(postgresql_section.hba_error(text), str | None)


@given(
    st.sets(st.text(st.characters(codec="ascii", categories=["L", "N", "P"]), min_size=1).filter(lambda name: name != "*"))
)
def test_synchronous_names_read_back(names: set[str]) -> None:
    value = SyncNames(frozenset(names), min(1, len(names)))
    assert sync.parse_sync_names(sync.show_sync_names(value)) == value


HBA = st.tuples(
    st.sampled_from(["host", "hostssl", "hostnossl"]),
    st.sampled_from(["all", "replication", "a,b", "sameuser"]),
    st.sampled_from(["all", "+group", "rep"]),
    st.sampled_from(["10.0.0.0/8", "samenet", "::1/128", "10.0.0.0 255.0.0.0", ".example.org"]),
    st.sampled_from(["scram-sha-256", "trust", "cert map=x", "ldap ldapserver=h"]),
)


@given(HBA, st.sampled_from([" ", "\t", "  "]))
def test_a_line_of_pg_hba_that_postgresql_takes_has_no_fault(words: tuple[str, ...], space: str) -> None:
    assert postgresql_section.hba_error(space.join(words)) is None
