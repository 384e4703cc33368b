"""Parses the head of a request, and formats that of a reply (RFC 9112). `email.parser` parses the header fields.

`http.server` would do the first line too, but its imports take 0.6 MiB for pages and files that the agent does not serve.
"""

import re
from collections.abc import Mapping
from email.parser import Parser
from http import HTTPStatus
from typing import NamedTuple

from pgctl.agent.shared.command_queue import Refused

MALFORMED = 400, "malformed request"
TOO_LARGE = 431, "the head of the request is too large"
_MAX_HEADER_LINES = 100
_PHRASES = {status.value: status.phrase for status in HTTPStatus}
_AMBIGUOUS = re.compile(rb"\r(?!\n)|\n[ \t]")
"""A lone CR or a folded line. The parser accepts both, and a proxy may see other headers in them (RFC 9112, 2.2, 5.2)."""


class RequestHead(NamedTuple):
    """This is the first line of a request with its headers, whose names are in lower case."""

    method: str
    path: str
    headers: Mapping[str, str]
    keeps_connection: bool


def lacks_version(first_line: bytes) -> bool:
    """Whether that line is a whole request, as in HTTP/0.9. A client that sends one waits without a blank line."""
    return first_line.endswith(b"\n") and len(first_line.split()) < 3


def parse_request(head: bytes) -> RequestHead:
    """Parses all lines up to the blank one. Raises Refused."""
    if _AMBIGUOUS.search(head):
        raise Refused(*MALFORMED)
    first_line, _, fields = head.partition(b"\n")
    match first_line.decode("latin-1").split():
        case ["GET" as method, path]:  # HTTP/0.9, which some load balancers still send
            is_persistent = False
        case [method, path, version] if re.fullmatch(r"HTTP/[01]\.[0-9]", version):
            is_persistent = version >= "HTTP/1.1"
        case _:
            raise Refused(*MALFORMED)
    headers = _parse_fields(fields)
    connection = headers.get("connection", "").lower().replace(",", " ").split()
    keeps_connection = "close" not in connection and (is_persistent or "keep-alive" in connection)
    # A parser of URLs would take what follows two slashes for a host.
    return RequestHead(method, re.sub("^/+", "/", path), headers, keeps_connection)


def _parse_fields(fields: bytes) -> dict[str, str]:
    if fields.count(b"\n") > _MAX_HEADER_LINES:
        raise Refused(*TOO_LARGE)
    message = Parser().parsestr(fields.decode("latin-1"))
    if message.defects:
        raise Refused(*MALFORMED)
    headers: dict[str, str] = {}
    for name, value in message.raw_items():  # repeated headers are joined (RFC 9110, 5.2), so two lengths are invalid
        earlier_value = headers.get(name.lower())
        headers[name.lower()] = value.strip(" \t") if earlier_value is None else f"{earlier_value},{value}"
    return headers


def format_reply(status: int, headers: Mapping[str, str]) -> bytes:
    fields = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
    return f"HTTP/1.1 {status:d} {_PHRASES.get(status, '')}\r\n{fields}\r\n".encode("latin-1")
