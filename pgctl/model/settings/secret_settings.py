"""Hides the secrets in the cluster's settings, and keeps their placeholders from being stored. Pure.

A client of the REST API that is no administrator sees a *placeholder* for each secret, and may send it back in edited
settings.

`quoting` decides what a secret is. This module adds only the URLs of `notify`, each of which is a secret as a whole.
"""

from collections.abc import Mapping, Sequence

from pgctl.model.values import json_values
from pgctl.primitives import quoting
from pgctl.primitives.errors import RequestRefused
from pgctl.primitives.quoting import HIDDEN

Document = Mapping[str, object]
KeyPath = tuple[str, ...]

HIDDEN_URL = "https://hidden.invalid"
"""Stands for a secret URL. With anything but a URL the settings would be read as faulty."""
_SECRET_URLS = ("url", "heartbeat")


def for_client(document: Document, *, is_trusted: bool) -> Document:
    """Returns the settings for a client of the REST API. From one that is trusted, only the URLs of alerts are hidden."""
    if not is_trusted:
        return without_secrets(document)
    notify = json_values.fields(document.get("notify"))
    hidden = {key: HIDDEN for key in _SECRET_URLS if notify.get(key)}
    return {**document, "notify": {**notify, **hidden}} if hidden else document


def without_secrets(document: Document) -> Document:
    """Returns the settings with a placeholder for each secret."""
    return json_values.fields(hide(document, ()))


def restore(requested: Document, stored: Document) -> Document:
    """Returns `requested` with the stored secrets in the place of their placeholders.

    Raises RequestRefused if a placeholder stands for no stored secret, or if that is in doubt.
    """
    return json_values.fields(_restore(requested, stored, ()))


def hide(value: object, path: KeyPath) -> object:
    """Returns the value that the settings have at `path`, with a placeholder for each secret in it."""
    if path == ("witness_sites",):  # its keys are the names of hosts, which must not be taken for names of secrets
        return value
    if isinstance(value, Mapping):
        return {name: hide(inner, (*path, str(name))) for name, inner in value.items()}
    if value in (None, "") or isinstance(value, bool):  # such a value reveals nothing, whatever its name
        return value
    if isinstance(value, list | tuple) and path[-1].startswith("pg_hosts"):  # anything but a list would be read as faulty
        return [HIDDEN for _ in value]
    if quoting.is_secret_name(path[-1]):
        return HIDDEN
    if isinstance(value, list | tuple):
        return [hide(item, path) for item in value]
    if not isinstance(value, str):
        return value
    if path[0] != "notify":
        return quoting.without_secrets(value)  # a text may contain a secret, as a command or a connection string does
    # Under `notify` every URL is a secret, also one inside the command.
    return HIDDEN_URL if path[-1] in _SECRET_URLS else quoting.without_secrets(quoting.without_urls(value, HIDDEN_URL))


def _has_placeholder(value: object) -> bool:
    if isinstance(value, Mapping):
        return any(map(_has_placeholder, value.values()))
    if isinstance(value, list | tuple):
        return any(map(_has_placeholder, value))
    return isinstance(value, str) and (HIDDEN_URL in value or quoting.has_placeholder(value))


def _restore(requested: object, stored: object, path: KeyPath) -> object:
    """Does what `restore` does for the two values at `path`."""
    if requested == stored or not _has_placeholder(requested):
        return requested
    if isinstance(requested, Mapping):
        stored_section = json_values.fields(stored)
        return {name: _restore(inner, stored_section.get(name), (*path, str(name))) for name, inner in requested.items()}
    is_sent_back_unchanged = stored is not None and requested in (HIDDEN, hide(stored, path))
    if is_sent_back_unchanged:
        return stored
    if isinstance(requested, list | tuple) and isinstance(stored, list | tuple):
        return _restore_items(requested, stored, path)
    raise _refusal(path)  # the text around the placeholder was edited, or no secret is stored here


def _restore_items(requested: Sequence[object], stored: Sequence[object], path: KeyPath) -> list[object]:
    """Restores the secrets in a list, such as the lines of pg_hba.conf.

    An item is recognized by its text, because lines may have been added or moved. So a changed line gets no secret.
    """
    stored_by_shown_text: dict[str, object] = {}  # an item's shown text has placeholders for its secrets
    ambiguous_texts = set()  # the shown texts that several stored items share, although their secrets differ
    for item in stored:
        shown_text = repr(hide(item, path))
        first_item_with_text = stored_by_shown_text.setdefault(shown_text, item)
        if first_item_with_text != item:
            ambiguous_texts.add(shown_text)
    texts_to_restore = {repr(item) for item in requested if _has_placeholder(item)}
    restorable_texts = stored_by_shown_text.keys() - ambiguous_texts
    if not texts_to_restore.issubset(restorable_texts):
        raise _refusal(path)
    return [stored_by_shown_text.get(repr(item), item) for item in requested]


def _refusal(path: KeyPath) -> RequestRefused:
    return RequestRefused(
        f"nothing was stored: {'.'.join(path)} has a placeholder, and it is unclear which secret that stands for",
        hint=f"Replace {HIDDEN} or {HIDDEN_URL} by the real value. `pgctl show-config` on a member prints the stored ones.",
    )
