"""Recognizes the messages of a server that does not speak English, by the catalog from which it has translated them.

A translation is a format string. Its *fragments* are the fixed texts between its placeholders. A message was made from a
translation if it has all of those fragments, in their order.

Source: GNU gettext, "The Format of GNU MO Files"; PostgreSQL 15, 57 Native Language Support.
"""

import os
import re
import struct
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from pathlib import Path

from pgctl.postgresql import files
from pgctl.postgresql.instance import Instance

_PLACEHOLDER = r"%(?:\d+\$)?[-+#0-9.*]*[hlz]*[a-zA-Z]"
"""Matches a placeholder of printf, such as `%s`, `%08X` or `%2$lu`."""
_NOT_PRINTABLE_ASCII = "[^ -~]"
_MO_MAGIC = 0x950412DE
_PREFIX_LENGTH = 3
"""Translations are indexed by their first characters, so that a message is compared with only a few."""
_MIN_FIXED_CHARS = 8
"""A translation with less text of its own, such as `%s: %s`, would fit any message."""


class Language:
    """The translations of one language. Without any, it is English."""

    def __init__(self, translations: Mapping[str, str] | None = None) -> None:
        self.translations = translations or {}
        self._fragments_by_prefix: dict[str, list[tuple[str, list[str]]]] = defaultdict(list)
        """Each original with the fragments of its translation, by the translation's first characters.

        The key is empty for a translation that has a placeholder among those characters.
        """
        for original, translation in self.translations.items():
            fragments = _fragments(translation)
            if _total_length(fragments) >= _MIN_FIXED_CHARS:
                key = fragments[0][:_PREFIX_LENGTH] if len(fragments[0]) >= _PREFIX_LENGTH else ""
                self._fragments_by_prefix[key].append((original, fragments))

    def translate(self, original: str) -> str:
        return self.translations.get(original, original)

    def fill(self, original: str, text: str) -> str:
        """Returns the translation of a format string, with that text for each of its arguments."""
        return re.sub(_PLACEHOLDER, text, self.translate(original))

    def original(self, message: str) -> str:
        """Returns the English format string that a message was made from, or the message itself if none fits."""
        candidates = (*self._fragments_by_prefix.get(message[:_PREFIX_LENGTH], ()), *self._fragments_by_prefix.get("", ()))
        matches: list[tuple[int, str]] = [
            (_total_length(fragments), original) for original, fragments in candidates if _has_fragments(message, fragments)
        ]
        if not matches:
            return message
        _, original = max(matches)  # the one with the most fixed text
        return original


def _fragments(translation: str) -> list[str]:
    """Returns the fixed texts between the placeholders of a translation.

    A server in the C locale writes `?` for an accented letter. So in a Latin script each character outside ASCII separates
    fragments too, as a placeholder does. That is not done in other scripts, where it would leave no text.
    """
    is_mostly_ascii = 2 * len(translation.encode("ascii", "ignore")) > len(translation)
    separator = f"{_PLACEHOLDER}|{_NOT_PRINTABLE_ASCII}" if is_mostly_ascii else _PLACEHOLDER
    return re.split(separator, translation)


def _total_length(fragments: list[str]) -> int:
    return sum(map(len, fragments))


def _has_fragments(message: str, fragments: list[str]) -> bool:
    """Returns whether a message has all the fragments in their order, beginning with the first and ending with the last."""
    if not (message.startswith(fragments[0]) and message.endswith(fragments[-1])):
        return False
    position = 0
    for fragment in fragments:
        position = message.find(fragment, position)
        if position < 0:
            return False
        position += len(fragment)
    return True


ENGLISH = Language()


@lru_cache(maxsize=1)
def spellings(language: Language, keywords: tuple[str, ...]) -> frozenset[bytes]:
    """Returns the texts to search for in a log in this language, to find the messages that have an English keyword.

    The keywords themselves are always among them. If an English message has a keyword and its translation does not, the
    longest fragment of that translation is added.
    """
    words = set(keywords)
    for original, translation in language.translations.items():
        if any(keyword in original and keyword not in translation for keyword in keywords):
            words.add(max(_fragments(translation), key=len))
    return frozenset(word.encode() for word in words if word.strip(' "):'))  # mere punctuation would match most lines


def of_server(instance: Instance, lc_messages: str) -> Language:
    """Returns the language of a server with this value of lc_messages. Raises ServerError."""
    # An empty lc_messages means the locale of the environment, in which the first of these variables that is set wins.
    inherited = (instance.environment.get(name, "") for name in ("LC_ALL", "LC_MESSAGES", "LANG"))
    setting = next(filter(None, (lc_messages, *inherited)), "C")
    locale = re.split(r"[.@]", setting)[0]  # `de_DE.UTF-8` and `de_DE@euro` both give `de_DE`
    if locale.startswith(("C", "POSIX", "en")):
        return ENGLISH
    # A server finds its catalogs relative to its binaries. Debian has those four levels down, in lib/postgresql/15/bin.
    prefixes = Path(os.path.realpath(instance.bin_dir or "/usr/local/bin")).parents[:4]
    catalog = f"postgres-{files.known_major(instance.data_dir)}.mo"
    for prefix in (*prefixes, Path("/usr")):
        for name in (locale, locale.partition("_")[0]):
            with suppress(OSError, ValueError, struct.error):
                return _load_catalog(prefix / "share" / "locale" / name / "LC_MESSAGES" / catalog)
    return ENGLISH


@lru_cache(maxsize=1)
def _load_catalog(catalog: Path) -> Language:
    return Language(dict(_parse_catalog(catalog.read_bytes())))


def _parse_catalog(content: bytes) -> Iterator[tuple[str, str]]:
    """Yields each message of a catalog with its translation. Of a message with a plural, the first two forms are taken."""
    # The header has a magic number and a revision. From byte 8 on follow the number of messages and the offsets of two
    # tables.
    byte_order = "<" if struct.unpack_from("<I", content)[0] == _MO_MAGIC else ">"
    count, originals_table, translations_table = struct.unpack_from(f"{byte_order}3I", content, 8)

    def forms(table: int, index: int) -> list[str]:
        """Returns the singular and plural forms of a message. Each row of a table has 8 bytes: a length and an offset."""
        length, offset = struct.unpack_from(f"{byte_order}2I", content, table + 8 * index)
        return content[offset : offset + length].decode("utf-8", "replace").split("\0")

    for index in range(count):
        yield from zip(forms(originals_table, index), forms(translations_table, index), strict=False)
