"""Hides the secrets in the cluster's settings, and keeps their placeholders from being stored. Pure.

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


def for_accounts(document: Document) -> Document:
    """Returns the settings as the REST API shows them: complete, as clients of Patroni expect, but for the alerts' URLs."""
    notify = json_values.fields(document.get("notify"))
    hidden = {key: HIDDEN for key in _SECRET_URLS if notify.get(key)}
    return {**document, "notify": {**notify, **hidden}} if hidden else document


def for_access_files(document: Document) -> Document:
    """Returns the settings with a placeholder for each secret."""
    return json_values.fields(_hide(document, ()))


def restore(wanted: Document, stored: Document) -> Document:
    """Returns `wanted` with the stored secrets in the place of their placeholders.

    Raises RequestRefused if a placeholder stands for no stored secret, or if that is in doubt.
    """
    return json_values.fields(_restore(wanted, stored, ()))


def _hide(value: object, place: KeyPath) -> object:
    if place == ("witness_sites",):  # its keys are the names of hosts
        return value
    if isinstance(value, Mapping):
        return {name: _hide(inner, (*place, str(name))) for name, inner in value.items()}
    if value in (None, "") or isinstance(value, bool):
        return value
    if quoting.is_secret_name(place[-1]):
        return HIDDEN
    if isinstance(value, list | tuple):
        return [_hide(item, place) for item in value]
    if not isinstance(value, str):
        return value
    if place[0] != "notify":
        return quoting.without_secrets(value)
    return HIDDEN_URL if place[-1] in _SECRET_URLS else quoting.without_secrets(quoting.without_urls(value, HIDDEN_URL))


def _has_placeholder(value: object) -> bool:
    if isinstance(value, Mapping):
        return any(map(_has_placeholder, value.values()))
    if isinstance(value, list | tuple):
        return any(map(_has_placeholder, value))
    return isinstance(value, str) and (HIDDEN_URL in value or quoting.has_placeholder(value))


def _restore(wanted: object, stored: object, place: KeyPath) -> object:
    if wanted == stored or not _has_placeholder(wanted):
        return wanted
    if isinstance(wanted, Mapping):
        known = json_values.fields(stored)
        return {name: _restore(inner, known.get(name), (*place, str(name))) for name, inner in wanted.items()}
    if stored is not None and wanted in (HIDDEN, _hide(stored, place)):
        return stored
    if isinstance(wanted, list | tuple) and isinstance(stored, list | tuple):
        return _restore_items(wanted, stored, place)
    raise _refusal(place)


def _restore_items(wanted: Sequence[object], stored: Sequence[object], place: KeyPath) -> list[object]:
    """Finds each item by its text, because lines may have been added or moved. A changed line gets no secret."""
    originals: dict[str, object] = {}
    ambiguous = set()
    for item in stored:
        shown = repr(_hide(item, place))
        if originals.setdefault(shown, item) != item:
            ambiguous.add(shown)
    with_placeholders = {repr(item) for item in wanted if _has_placeholder(item)}
    if not with_placeholders <= originals.keys() - ambiguous:
        raise _refusal(place)
    return [originals.get(repr(item), item) for item in wanted]


def _refusal(place: KeyPath) -> RequestRefused:
    return RequestRefused(
        f"nothing was stored: {'.'.join(place)} has a placeholder, and it is unclear which secret that stands for",
        hint=f"Replace {HIDDEN} or {HIDDEN_URL} by the real value. `pgctl show-config` on a member prints the stored ones.",
    )
