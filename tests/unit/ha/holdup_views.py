"""Views in the words of the scenarios, and what a member that sees one answers its peers."""

import json
from dataclasses import replace

from pgctl.agent.api import status as api_status
from pgctl.agent.shared.published_state import AgentSnapshot
from pgctl.ha import update_memory
from pgctl.ha.types.view import View
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored.failsafe import Promise
from pgctl.rest import schema
from tests.scenarios import reader


def seen(*lines: str) -> View:
    view = reader.read([line for part in lines for line in part.split("; ")])
    return replace(view, memory=update_memory.update(view))


def answer(view: View, promise: Promise | None = None, *, has_current_lsn: bool = False) -> PeerStatus:
    body = api_status.status(AgentSnapshot("test", view, promise=promise), view.now, has_current_lsn=has_current_lsn)
    return schema.read_status(view.me, json.dumps(body))
