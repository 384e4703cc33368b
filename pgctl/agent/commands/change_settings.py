"""Requests to change the cluster's settings. They are stored only if the members and the server here accept them."""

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
    ask: AskServer,
    budget: Callable[[], Seconds],
    kept: Mapping[str, object] | None = None,
) -> Reply:
    """Changes the settings, and returns the reply.

    `kept` is this member's copy of the settings. A patch applies to it if the DCS has lost them.
    """
    cluster = store.read(budget=budget())
    known = kept if cluster.config is None else cluster.config
    try:
        body = secret_settings.restore(command.body, known or {})
    except RequestRefused as error:
        return Reply(400, f"{error.message}. {error.hint}")
    if command.operation is operations.REPLACE_SETTINGS:
        wanted: Mapping[str, object] = body
        kind = Change.REPLACEMENT
    elif known is None:
        return Reply(503, "the cluster has no usable configuration to change")
    else:
        wanted = merge.patch_settings(known, body)[0]
        kind = config_owners.kind_of_patch(body)
    try:
        wanted = config_owners.permitted(known, wanted, kind)
    except RequestRefused as error:
        return Reply(409, f"{error.message}. {error.hint}")
    answer = Reply(200, json_values.dump(secret_settings.for_accounts(wanted)), JSON)
    if cluster.config is not None and merge.same(cluster.config, wanted):
        return answer
    before = known or {}
    if named := () if command.may_name_programs else program_settings.changed_paths(before, wanted):
        return Reply(403, f"nothing was stored: {', '.join(named)} {_NEEDS_AN_ACCOUNT}")
    if parse_bool(command.query.get("force")) is not True and (why := _refusal(ask, before, wanted)) is not None:
        return Reply(400, f"nothing was stored, because {why}. Correct it, or add ?force=true to store it.")
    outcome = store.change_config(cluster, wanted, kind, budget=budget(), by=command.requested_by)
    if isinstance(outcome, Rejected):
        return Reply(409, f"the configuration was changed meanwhile: {outcome.reason}")
    return answer


def check(command: Command[Document], ask: AskServer, forecast_change: AskForForecast) -> Reply:
    """Answers which settings the server here would reject, which need its restart, and which are overridden here.

    Stores nothing. Raises ServerError.
    """
    if not command.may_name_programs and (named := program_settings.include_paths(command.body)):
        return Reply(403, f"not checked: {', '.join(named)} {_NEEDS_AN_ACCOUNT}")
    section = json_values.fields(settings_document.plain_numbers(command.body).get("postgresql"))
    rules = postgresql_section.changed_rules({}, section)
    rejected = (*_rejected(ask, {}, command.body), *(ask(rules) if rules else ()))
    try:
        forecast = forecast_change(section)
    except ServerError as error:
        log.warning("could not ask the server which parameters need a restart: %s", error)
        forecast = None
    answer = SettingsCheck(rejected, forecast.needs_restart, forecast.overridden) if forecast else SettingsCheck(rejected)
    return Reply(200, json_values.dump(bodies.write(answer)), JSON)


def _rejected(ask: AskServer, before: Mapping[str, object], after: Mapping[str, object]) -> tuple[RejectedParameter, ...]:
    """The changed parameters that the local server rejects. Raises ServerError."""
    sections = [
        json_values.fields(settings_document.plain_numbers(document).get("postgresql")) for document in (before, after)
    ]
    changed = postgresql_section.changed_parameters(*sections)
    return ask(changed) if changed else ()


def _refusal(ask: AskServer, before: Mapping[str, object], after: Mapping[str, object]) -> str | None:
    """Why the change must be refused: no member can use a new value, or the local server rejects it. Else None.

    If PostgreSQL cannot be asked, the change is accepted without its check.
    """
    known = _unusable(before)
    if unusable := [sentence for sentence in _unusable(after) if sentence not in known]:
        return "; ".join(unusable)
    try:
        found = _rejected(ask, before, after)
    except ServerError as error:
        log.warning("these parameters are stored unchecked: %s", error)
        return None
    return f"the server cannot take {'; '.join(map(str, found))}" if found else None


def _unusable(document: Mapping[str, object]) -> tuple[str, ...]:
    """The values that no member can use, and any error in the slot settings: members would drop slots they cannot read."""
    slots = {key: value for key, value in document.items() if key in (*merge.SLOTS, "ignore_slots")}
    return (*settings_document.unusable(document), *settings_document.errors(slots))
