"""Decides who may change which key of `/config`. Pure.

A *pair* is a primary cluster and a standby cluster at two sites. Their agents agree by a *protocol* which of them accepts
writes. Every write that is not a step of that protocol is checked here.

    key                                                     owner
    `pair`                                                  the protocol
    in a pair, whom `standby_cluster` follows, if anybody   the protocol
    `OWN_SETTINGS` and `postgresql.poolers`                 the operator of this cluster
    all others                                              in a pair the operator of the primary cluster

The protocol's keys decide which site accepts writes. So a write succeeds only if `/config` is unchanged since the check.
"""

from collections.abc import Mapping
from enum import Enum, auto

from pgctl.model.settings import secret_settings, settings_document
from pgctl.model.settings.pair_setting import OWN_SETTINGS, SLOT, Pair, Step
from pgctl.model.values import json_values, merge
from pgctl.primitives.errors import RequestRefused

Document = Mapping[str, object]

_PROTOCOL_KEYS = ("pair", "standby_cluster")
_UPSTREAM_KEYS = ("host", "port", "primary_slot_name")


class Change(Enum):
    """The kinds of writes."""

    EDIT = auto()  # an operator intends every difference from the stored settings
    REPLACEMENT = auto()  # an operator supplies all settings, and may leave out the protocol's keys
    UNPAIRING = auto()  # an operator ends the pair
    RECONCILIATION = auto()  # pgctl derives or restores settings, which never changes the cluster's role
    PROTOCOL = auto()  # the agents take a step of the pair's protocol


def kind_of_patch(patch: Document) -> Change:
    """Returns what kind of write an operator's patch is. A patch that sets `pair` to null ends the pair."""
    return Change.UNPAIRING if "pair" in patch and patch["pair"] is None else Change.EDIT


def permitted_document(stored: Document | None, requested: Document, change: Change) -> Document:
    """Returns the document to write in the place of `stored`.

    Raises RequestRefused if it changes another owner's key, or would store the placeholder of a secret.
    """
    # An operator may send back settings that were shown with placeholders in the place of their secrets.
    if change not in (Change.PROTOCOL, Change.RECONCILIATION):
        requested = secret_settings.restore(requested, stored or {})
    if stored is None or change is Change.PROTOCOL:  # there is nothing to protect yet, or the owner itself writes
        return requested
    protocol_settings = _protocol_settings(stored)
    # A reconciliation is never refused, but the protocol's keys stay as they are stored.
    if change is Change.RECONCILIATION:
        return {key: value for key, value in requested.items() if key not in _PROTOCOL_KEYS} | protocol_settings
    settings, _notes = settings_document.read(protocol_settings)
    pair = settings.pair
    if pair is None:
        # Outside a pair the operator owns every key, and may repair an unreadable `pair`, but may not add one.
        if requested.get("pair") is not None and "pair" not in stored:
            raise _refusal("this cluster has no partner", "Leave out the setting pair, which the agents keep.")
        return requested
    return _permitted_in_pair(pair, stored, requested, change)


def _protocol_settings(document: Document) -> dict[str, object]:
    return {key: document[key] for key in _PROTOCOL_KEYS if key in document}


def _permitted_in_pair(pair: Pair, stored: Document, requested: Document, change: Change) -> Document:
    """Returns the document for an operator's write in a cluster that has a partner, or raises RequestRefused."""
    if change is Change.UNPAIRING:
        if pair.step is not Step.SETTLED:
            raise _refusal("a change of roles is under way", "`pgctl status` names its next step.")
        return _without_slot_of_pair(requested)
    document = {**_protocol_settings(stored), **requested} if change is Change.REPLACEMENT else requested
    _check_owners(pair, stored, document)
    # The check compares values as text, and would not notice a 1 that has become "1". So the stored `pair` is kept.
    return {**document, "pair": stored["pair"]}


def _without_slot_of_pair(document: Document) -> Document:
    """Removes the pair's slot from `standby_cluster`. The slot ends with the pair, and asking for it would fail."""
    if json_values.fields(document.get("standby_cluster")).get("primary_slot_name") != SLOT:
        return document
    patched_document, _has_changed = merge.merge_patch(document, {"standby_cluster": {"primary_slot_name": None}})
    return patched_document


def _check_owners(pair: Pair, stored: Document, requested: Document) -> None:
    """Raises RequestRefused if an operator's write changes a key of the protocol, or of the primary cluster."""
    if not merge.equal_as_text(stored["pair"], requested.get("pair")):
        hint = "Keep it as `pgctl show-config` prints it. `pgctl unpair` removes it."
        raise _refusal("the agents keep the setting pair", hint)
    if not merge.equal_as_text(_upstream(stored), _upstream(requested)):
        hint = "Use `pgctl switchover --to-cluster`, or in an emergency `pgctl promote-cluster`."
        raise _refusal(f"in the pair with {pair.partner}, the agents decide whom standby_cluster follows", hint)
    before = shared_settings(stored)
    after = shared_settings(requested)
    edited = sorted(key for key in {*before, *after} if not merge.equal_as_text(before.get(key), after.get(key)))
    if edited and not pair.is_primary:
        hint = f"Run this on a member of {pair.partner}."
        raise _refusal(f"this cluster gets {', '.join(edited)} from {pair.partner}", hint)


def shared_settings(document: Document) -> dict[str, object]:
    """Returns the settings that a standby cluster takes from its partner."""
    section = {key: value for key, value in json_values.fields(document.get("postgresql")).items() if key != "poolers"}
    others = {key: value for key, value in document.items() if key not in (*OWN_SETTINGS, "postgresql")}
    return others | ({"postgresql": section} if section else {})


def _upstream(document: Document) -> Document | None:
    """Returns the keys of `standby_cluster` that say whom the cluster follows, or None in a primary cluster."""
    section = json_values.fields(document.get("standby_cluster"))
    return {key: section.get(key) for key in _UPSTREAM_KEYS} if section else None


def _refusal(why: str, hint: str) -> RequestRefused:
    return RequestRefused(f"nothing was stored: {why}", hint=hint)
