"""The one codec reads a wrong value as unknown in a report and as the default in a stored document. A request fails."""

from typing import Annotated, NamedTuple

import pytest

from pgctl.model.values import json_codec
from pgctl.model.values.json_codec import REPORTED_FORMS, Codec, Key
from pgctl.model.wal.lsns import Lsn
from pgctl.primitives.units import Wall
from pgctl.rest import bodies


class Slot(NamedTuple):
    name: str
    restart_lsn: Lsn
    active: bool | None = None


class Sender(NamedTuple):
    slots: tuple[Slot, ...] = ()


class Token(NamedTuple):
    secret: str
    expires: Wall
    lsn: Lsn
    uses: int = 1


DAMAGED = {"slots": [{"name": "a", "restart_lsn": 7, "active": []}, {"name": "b", "restart_lsn": "far"}]}


def test_in_a_report_a_wrong_value_is_unknown_and_so_is_a_record_that_needs_it():
    assert Codec(REPORTED_FORMS).form(Sender).read(DAMAGED) == Sender((Slot("a", 7, None),))


def test_in_a_request_a_wrong_value_is_an_error_that_names_its_field():
    with pytest.raises(ValueError, match=r"^slots active should be true or false$"):
        bodies.read(Sender, DAMAGED)


@pytest.mark.parametrize("document", [None, {}, {"secret": 5, "expires": "soon", "lsn": -1, "uses": "twice"}])
def test_in_a_stored_document_a_wrong_value_is_the_default_or_else_empty(document):
    assert json_codec.read_stored(Token, document) == Token("", 0.0, 0, 1)


def test_a_given_field_is_not_read():
    assert json_codec.read_stored(Token, {"secret": "stored", "uses": 3}, secret="given") == Token("given", 0.0, 0, 3)


def test_a_request_is_read_as_it_was_written():
    sender = Sender((Slot("a", Lsn(7), True), Slot("b", Lsn(9))))
    assert bodies.read(Sender, bodies.write(sender)) == sender
    assert bodies.write_without_defaults(sender.slots[1]) == {"name": "b", "restart_lsn": 9}


class Renamed(NamedTuple):
    method: Annotated[str, Key("way")] = "in place"
    new_primary: Annotated[str | None, Key("first")] = None


def test_a_renamed_field_keeps_its_key_in_documents_and_in_errors():
    assert bodies.write_without_defaults(Renamed("live")) == {"way": "live"}
    assert bodies.read(Renamed, {"first": "b", "method": "live"}) == Renamed("in place", "b")
    assert json_codec.read_stored(Renamed, {"way": "live"}) == Renamed("live")
    with pytest.raises(ValueError, match=r"^way should be a text$"):
        bodies.read(Renamed, {"way": 1})
