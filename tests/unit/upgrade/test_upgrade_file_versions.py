"""The files of an upgrade: every released form is read, earlier releases read today's, and a later one is refused."""

import json

import pytest

from pgctl.upgrade.postgresql import build, definitions, directories
from tests import released_files
from tests.released_files import LINE, OBJECT, OF_UPGRADE, RELEASED, instance

DEFINITIONS = {"shop": {"table public.t": "0" * 32}, "": {"role postgres": "1" * 32}}
READ = {
    "data/pgctl.upgrade.json": (
        lambda at: (*build.read_start(instance(at)), directories.publisher_identifier(at / "data")),
        (50331648, ("postgres", "shop"), "7001"),
    ),
    "data/pgctl.definitions.json": (lambda at: build.read_schema(instance(at)).databases, DEFINITIONS),
}
LATER = {
    "data/pgctl.upgrade.json": (OBJECT, lambda at: build.read_start(instance(at))),
    "data/pgctl.definitions.json": (OBJECT.replace("3", "4"), lambda at: build.read_schema(instance(at))),
    "data.upgrade/like.json": (OBJECT, lambda at: directories.clean_up(instance(at))),
    "data.upgrade/begun": (LINE, lambda at: directories.clean_up(instance(at))),
}


@pytest.mark.parametrize("form", released_files.forms(of_upgrade=True))
def test_every_released_form_is_read(form, tmp_path):
    read, expected = READ[released_files.install(form, tmp_path)]
    assert read(tmp_path) == expected


def test_what_is_written_today_has_the_newest_form(tmp_path):
    (data := tmp_path / "data").mkdir()
    build.record_schema(instance(tmp_path), DEFINITIONS)
    build.record_start(instance(tmp_path), build.SubscriptionStart(50331648, ("postgres", "shop")), "7001")
    for name in OF_UPGRADE:
        released = (RELEASED / "format-4/data" / name).read_text()
        assert (data / name).read_text() == released.replace("pgctl format 2", "pgctl format 3"), "only the digests differ"


def test_an_earlier_release_finds_no_difference_in_the_version_of_the_definitions():
    """It takes every key for a database, and compares its objects with none."""
    written = json.loads(definitions.dumps(DEFINITIONS))
    assert len(written) == len(DEFINITIONS) + 1
    assert not any(definitions.changed_objects(objects, DEFINITIONS.get(name, {})) for name, objects in written.items())


@pytest.mark.parametrize("name", LATER)
def test_a_file_of_a_later_release_is_refused_and_kept(name, tmp_path):
    released_files.assert_refused_and_kept(tmp_path, name, *LATER[name])
