"""Checks the premises of a command against a new reading of the DCS. `ha.requests.premises` judges them."""

from dataclasses import replace
from typing import Any

from pgctl.agent.shared.command_queue import Command, Refused, Reply
from pgctl.agent.shared.services import SharedServices
from pgctl.dcs import cluster_store
from pgctl.ha.requests import premises
from pgctl.ha.types.view import View
from pgctl.primitives.errors import StoreUnreachable
from pgctl.primitives.units import Seconds

_READ_WITHIN = Seconds(3.0)


def refusal(contradiction: str) -> Reply:
    return Reply(412, f"nothing was done, because {contradiction}")


def require(command: Command[Any], view: View, check: premises.Check) -> None:
    """Raises Refused if the view contradicts the command's premises."""
    if command.premises is not None and (contradiction := check(command.premises, view)) is not None:
        raise Refused(412, refusal(contradiction).body)


def require_now(
    services: SharedServices, command: Command[Any], check: premises.Check = premises.against_any_request
) -> None:
    """Reads the DCS, and checks as `require` does. Long work beside the loop calls this at its point of no return."""
    if command.premises is not None:
        require(command, present_view(services), check)


def present_view(services: SharedServices) -> View:
    """Returns the last view with the keys that the DCS has now, or with none if it cannot be read. For any thread."""
    try:
        snapshot = services.store.snapshot(budget=_READ_WITHIN)
    except StoreUnreachable:
        return replace(services.published_state.last_view, cluster=None)
    view = services.published_state.last_view
    cluster = cluster_store.build_cluster(services.store.scope, snapshot, view.settings, config=None, event_history=False)
    return replace(view, cluster=cluster)
