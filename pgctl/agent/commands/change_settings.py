"""Checks and stores a change of the cluster's settings.

A change is refused if it has a value that no member could use, or a parameter that the local server rejects. Settings
that can run programs or read files may be changed only by a client that has logged in or is local (`may_name_programs`).
"""

import logging
from collections.abc import Callable, Mapping

from pgctl.agent.commands import program_settings
from pgctl.agent.shared.command_queue import JSON, Command, Reply
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.dcs.store import Rejected
from pgctl.model.members.member import RejectedParameter
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.server.server_config import ChangeForecast
from pgctl.model.settings import config_owners, postgresql_section, secret_settings, settings_document
from pgctl.model.settings.config_owners import Change
from pgctl.model.values import json_values, merge
from pgctl.primitives.errors import RequestRefused, ServerError
from pgctl.primitives.units import Seconds, parse_bool
from pgctl.rest import bodies, operations
from pgctl.rest.operation import Document
from pgctl.rest.operations import SettingsCheck

log = logging.getLogger(__name__)

AskServer = Callable[[Mapping[str, object]], tuple[RejectedParameter, ...]]
"""Returns the parameters of a `postgresql` section that the local server rejects. Raises ServerError."""
AskForForecast = Callable[[Mapping[str, object]], ChangeForecast | None]
"""Returns what a patch of that section would do to the local server, or None if that is unknown. Raises ServerError."""

_NEEDS_AN_ACCOUNT = (
    f"can run programs, read files or open the server to others, and {ApiAnswer.ASKS_NO_LOGIN}. "
    "Set restapi.authentication, use `pgctl edit-config`, or send it from the member's own host"
)


def change(
    store: ClusterStore,
    command: Command[Document],
    ask_server: AskServer,
    budget: Callable[[], Seconds],
    settings_copy: Mapping[str, object] | None = None,
) -> Reply:
    """Patches or replaces the settings in the DCS, and returns the reply.

    If the DCS has lost the settings, a patch applies to `settings_copy`, which is this member's copy of them.
    """
    cluster = store.read(budget=budget())
    current_settings = settings_copy if cluster.config is None else cluster.config
    try:
        # A client may send back the placeholders that it was shown for secrets; they stand for the stored values.
        body = secret_settings.restore(command.body, current_settings or {})
    except RequestRefused as error:
        return Reply(400, f"{error.message}. {error.hint}")
    if command.operation is operations.REPLACE_SETTINGS:
        requested_settings: Mapping[str, object] = body
        change_kind = Change.REPLACEMENT
    elif current_settings is None:
        return Reply(503, "the cluster has no usable configuration to change")
    else:
        requested_settings, _has_changed = merge.patch_settings(current_settings, body)
        change_kind = config_owners.kind_of_patch(body)
    try:
        # In a pair of clusters at two sites, some settings belong to the agents or to the primary cluster's operator.
        new_settings = config_owners.permitted_document(current_settings, requested_settings, change_kind)
    except RequestRefused as error:
        return Reply(409, f"{error.message}. {error.hint}")
    shown_settings = secret_settings.for_client(new_settings, is_trusted=command.may_name_programs)
    success = Reply(200, json_values.dump(shown_settings), JSON)
    if cluster.config is not None and merge.equal_as_text(cluster.config, new_settings):
        return success  # nothing changes, so there is nothing to check or to write
    if (refusal := _refuse_change(command, ask_server, current_settings or {}, new_settings)) is not None:
        return refusal
    outcome = store.change_config(cluster, new_settings, change_kind, budget=budget(), by=command.requested_by)
    if isinstance(outcome, Rejected):
        return Reply(409, f"the configuration was changed meanwhile: {outcome.reason}")
    return success


def check(command: Command[Document], ask_server: AskServer, forecast_change: AskForForecast) -> Reply:
    """Answers which settings the server here would reject, which need its restart, and which are overridden here.

    Stores nothing. Raises ServerError.
    """
    if not command.may_name_programs and (include_paths := program_settings.include_paths(command.body)):
        return Reply(403, f"not checked: {', '.join(include_paths)} {_NEEDS_AN_ACCOUNT}")
    section = _postgresql_section(command.body)
    auth_rules = postgresql_section.changed_rules({}, section)  # compared with nothing, all rules count as changed
    rejected = _rejected_parameters(ask_server, before={}, after=command.body)
    if auth_rules:
        rejected += ask_server(auth_rules)
    try:
        forecast = forecast_change(section)
    except ServerError as error:
        log.warning("could not ask the server which parameters need a restart: %s", error)
        forecast = None
    answer = SettingsCheck(rejected, forecast.needs_restart, forecast.overridden) if forecast else SettingsCheck(rejected)
    return Reply(200, json_values.dump(bodies.write(answer)), JSON)


def _refuse_change(
    command: Command[Document], ask_server: AskServer, before: Mapping[str, object], after: Mapping[str, object]
) -> Reply | None:
    """Returns the refusal if the client may not make the change, or if it is invalid and not forced. Otherwise None."""
    if not command.may_name_programs and (sensitive_paths := program_settings.changed_paths(before, after)):
        return Reply(403, f"nothing was stored: {', '.join(sensitive_paths)} {_NEEDS_AN_ACCOUNT}")
    is_forced = parse_bool(command.query.get("force")) is True
    if not is_forced and (error := _validation_error(ask_server, before, after)) is not None:
        return Reply(400, f"nothing was stored, because {error}. Correct it, or add ?force=true to store it.")
    return None


def _postgresql_section(document: Mapping[str, object]) -> Mapping[str, object]:
    return json_values.fields(settings_document.plain_numbers(document).get("postgresql"))


def _rejected_parameters(
    ask_server: AskServer, before: Mapping[str, object], after: Mapping[str, object]
) -> tuple[RejectedParameter, ...]:
    """Returns the changed parameters that the local server rejects. Raises ServerError."""
    changed = postgresql_section.changed_parameters(_postgresql_section(before), _postgresql_section(after))
    return ask_server(changed) if changed else ()


def _validation_error(ask_server: AskServer, before: Mapping[str, object], after: Mapping[str, object]) -> str | None:
    """Returns why the change is invalid, or None: no member can use a new value, or the local server rejects it.

    If PostgreSQL cannot be asked, the change is accepted without its check.
    """
    existing_errors = _unusable_values(before)
    if new_errors := [sentence for sentence in _unusable_values(after) if sentence not in existing_errors]:
        return "; ".join(new_errors)
    try:
        rejected = _rejected_parameters(ask_server, before, after)
    except ServerError as error:
        log.warning("these parameters are stored unchecked: %s", error)
        return None
    return f"the server cannot take {'; '.join(map(str, rejected))}" if rejected else None


def _unusable_values(document: Mapping[str, object]) -> tuple[str, ...]:
    """Returns a sentence for each value that no member can use.

    Any error in the slot settings counts too, because members would drop the slots whose definition they cannot read.
    """
    slots = {key: value for key, value in document.items() if key in (*merge.SLOT_SETTINGS, "ignore_slots")}
    return (*settings_document.unusable_value_errors(document), *settings_document.errors(slots))
