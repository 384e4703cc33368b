"""Reads the options --site, --tag and --delay, and writes them into the host's pgctl.yaml. Pure.

Together they are the host's *placement*: the settings in which it deliberately differs from the other hosts.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from pgctl.model.documents import tags as tag_documents
from pgctl.model.members.member import Tags, empty_mapping
from pgctl.primitives import spelling
from pgctl.primitives.errors import UsageError
from pgctl.primitives.units import parse_bool, parse_duration, parse_int
from pgctl.setup.files import yaml_edit

_DELAY_PATH = ("postgresql", "recovery_conf", "recovery_min_apply_delay")
_HOST_SPECIFIC_PATHS = (("site",), ("tags",), _DELAY_PATH, ("postgresql", "parameters", "recovery_min_apply_delay"))
_TAGS_OF_DELAYED = {"nofailover": True, "nosync": True, "noloadbalance": True}
"""A promotion would end the delay, commits must not depend on such a standby, and readers would get old rows from it."""
_LONGEST_DELAY = 24 * 86400
"""PostgreSQL keeps the delay as milliseconds in 31 bits, which is a little more than these seconds."""
_SECONDS_PER_UNIT = {"d": 86400, "h": 3600, "min": 60, "s": 1}
_KNOWN_TAGS = {name: default for name, default in Tags()._asdict().items() if name != "published"}
"""The tags that pgctl acts on, each with its default, which also shows its type."""


class Placement(NamedTuple):
    """These options were given for one host. What was not given stays as the host's file has it."""

    site: str | None = None
    tags: Mapping[str, object] = empty_mapping()
    delay: str | None = None
    """This is the value of recovery_min_apply_delay, with its unit."""


def read(site: str | None, tags: Sequence[str] = (), delay: str | None = None) -> Placement:
    """Checks the values of --site, --tag and --delay. Raises UsageError."""
    if site is not None and (not site or not site.isprintable() or site != site.strip()):
        raise UsageError(f"{site!r} is not a name for a site", hint="Name a rack, room or zone, as in --site rack1.")
    given_tags = _read_tags(tags)
    all_tags = given_tags if delay is None else _TAGS_OF_DELAYED | given_tags
    if contradictions := tag_documents.contradictions(all_tags):
        implied_by_delay = "" if delay is None else f" --delay sets the tags {', '.join(_TAGS_OF_DELAYED)}."
        raise UsageError(
            "the tags contradict each other", detail=contradictions[0], hint=f"Leave one of them out.{implied_by_delay}"
        )
    return Placement(site, all_tags, None if delay is None else _read_delay(delay))


def _read_tags(texts: Sequence[str]) -> dict[str, object]:
    """Reads the values of --tag, such as `nosync,failover_priority=2`.

    A comma separates two tags only if a known tag follows it, because the value of a user's own tag may contain commas.
    """
    comma_before_known_tag = rf",\s*(?=(?:{'|'.join(_KNOWN_TAGS)})\s*(?:[=,]|\Z))"
    tags: dict[str, object] = {}
    for text in texts:
        for name, value in map(_read_tag, re.split(comma_before_known_tag, text)):
            if tags.setdefault(name, value) != value:
                raise UsageError(f"the tag {name} is given with two values", hint="Leave one of them out.")
    return tags


def _read_tag(text: str) -> tuple[str, object]:
    """Reads NAME=VALUE, or a bare NAME for true. The value of a tag that pgctl does not know stays text."""
    name, equals_sign, value = (part.strip() for part in text.partition("="))
    has_value = bool(equals_sign)
    words_in_name = re.split(r"[^\w.-]+", name)  # "nosync nofailover" and "nosync:true" have two
    hides_known_tag = name not in _KNOWN_TAGS and any(word in _KNOWN_TAGS for word in words_in_name)
    if "," in name or hides_known_tag:
        hint = "Write NAME or NAME=VALUE, and repeat the option, as in --tag nosync --tag failover_priority=2."
        raise UsageError(f"{text!r} is not one tag", hint=hint)
    if not name or not text.isprintable() or (has_value and not value):
        raise UsageError(f"{text!r} is not a tag", hint="Write NAME=VALUE, as in --tag failover_priority=2.")
    if name == "site":
        raise UsageError("the site is not a tag", hint="Use --site NAME.")
    if name not in _KNOWN_TAGS:
        return name, (value if has_value else True)
    return name, _read_known_tag_value(name, value)


def _read_known_tag_value(name: str, value: str) -> bool | int | str:
    """Converts the value of a tag that pgctl acts on to that tag's type. `value` is empty for a bare NAME."""
    default = _KNOWN_TAGS[name]
    if isinstance(default, bool):
        flag = parse_bool(value) if value else True
        if flag is None:
            raise UsageError(f'the tag {name} must be true or false, not "{value}"')
        return flag
    if isinstance(default, int):
        try:
            return parse_int(value)
        except ValueError:
            raise UsageError(f"the tag {name} must be a number", hint=f"Write it as in --tag {name}=2.") from None
    if not value:
        raise UsageError(f"the tag {name} must name a member", hint=f"Write it as in --tag {name}=db2.")
    return value


def _read_delay(text: str) -> str:
    """Returns the delay in the largest unit that divides it. PostgreSQL would read a bare number as milliseconds."""
    hint = "Give a time from 1s to 24d, as in --delay 1h."
    try:
        seconds = round(parse_duration(text))
    except ValueError as error:
        raise UsageError(f'--delay "{text}" is not a time', detail=str(error), hint=hint) from None
    if not 1 <= seconds <= _LONGEST_DELAY:
        raise UsageError(f'--delay "{text}" is out of range', hint=hint)
    return next(f"{seconds // size}{unit}" for unit, size in _SECONDS_PER_UNIT.items() if seconds % size == 0)


def misspelt_tags(placement: Placement) -> Iterator[str]:
    """Yields a warning for each tag of the user's own that resembles one that pgctl acts on."""
    for name in placement.tags:
        if name not in _KNOWN_TAGS and (suggestion := spelling.hint_in_brackets(name, _KNOWN_TAGS, likeness=0.8)):
            yield f'the tag "{name}" has no effect{suggestion}'


def site_warnings(site: str | None, known_sites: Iterable[str]) -> Iterator[str]:
    """Yields a warning if this host's site does not fit those that the cluster has already."""
    other_sites = sorted(set(known_sites))
    if site is None and other_sites:
        yield f"this host has no site, and others are in {', '.join(other_sites)}: run the same command again with --site"
    for other in other_sites:
        if site is not None and site != other and site.casefold() == other.casefold():
            yield f'"{site}" and "{other}" count as two sites: if they are one, run the command again with that spelling'


def site_in(text: str) -> str | None:
    """Returns the site that a host's file names."""
    site = yaml_edit.read(text).get("site")
    return None if site in (None, "") else str(site)


def write(text: str, placement: Placement) -> str:
    """Returns the host's file with these options. Raises ConfigError."""
    for path, value in _values_by_path(placement).items():
        text = yaml_edit.put(text, path, value)
    return text


def as_lines(placement: Placement) -> str:
    """Returns what `write` adds to a file, for a dry run to show. Each line begins with a line break."""
    return "".join(f"\n{'.'.join(path)}: {yaml_edit.inline(value)}" for path, value in _values_by_path(placement).items())


def _values_by_path(placement: Placement) -> dict[tuple[str, ...], object]:
    """Returns the values that were given, each by its path of keys in the file."""
    values: dict[tuple[str, ...], object] = {("site",): placement.site, _DELAY_PATH: placement.delay}
    values |= {("tags", name): value for name, value in placement.tags.items()}
    return {path: value for path, value in values.items() if value is not None}


def remove(text: str) -> str:
    """Returns a member's file without its site, tags and delay, which a joining host must not inherit."""
    for path in _HOST_SPECIFIC_PATHS:
        text = yaml_edit.put(text, path, None)
    return text
