"""Checks whether a switchover or failover is possible now. Asks the members for their state."""

import logging
from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime

from pgctl.agent.shared.command_queue import Reply
from pgctl.ha.failover import candidates, failsafe
from pgctl.ha.types.view import View
from pgctl.model.failover import election, sync_candidate
from pgctl.model.failover.failover_checks import rejections
from pgctl.model.reports.peer_status import PeerStatus
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.failover_request import FailoverRequest
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.units import Seconds
from pgctl.rest.client import MemberClient

log = logging.getLogger(__name__)


def fetch_statuses(
    cluster: Cluster, request: FailoverRequest, view: View, client: MemberClient, budget: Seconds
) -> Mapping[str, PeerStatus]:
    """Fetches the status of the candidate, or of all members if they matter too, and adds this member's own.

    Without a leader the candidate itself receives a failover request.
    """
    others = [each for each in cluster.members if each.api_url and each.name != view.me]
    if request.candidate and not cluster.sync.quorum:
        # A leader's answer says whether it makes the candidate synchronous, and whether it is in failsafe mode.
        leader_matters = sync_candidate.pending(cluster, request) or failsafe.promised(view)
        asked = (request.candidate, cluster.leader_name if leader_matters else None)
        others = [each for each in others if each.name in asked]
    if failsafe.promised(view):
        others += [each for each in membership.possible_failsafe_leaders(cluster) if each not in others]
    return {peer.name: peer for peer in client.status(others, budget=budget)} | {view.me: candidates.own_status(view)}


def refusal(
    cluster: Cluster,
    request: FailoverRequest,
    statuses: Mapping[str, PeerStatus] | None,
    now: datetime,
    *,
    failover: bool,
) -> Reply | None:
    """The refusal of the request, or None. A scheduled request has no `statuses` and is checked against the DCS alone."""
    cluster = election.with_failsafe_leader(cluster, (statuses or {}).values())
    problems = rejections(cluster, request, now=now, statuses=statuses, failover=failover)
    if not problems:
        return None
    log.info("refused: %s", "; ".join(f"{each.text} {each.hint}".strip() for each in problems))
    first = problems[0]
    if not first.rests_on_answers:
        return Reply(first.status, first.text)
    # The client may reach a member that this agent does not. The body stays Patroni's, so the reason is in a header.
    return replace(Reply.of_error(first.status, PgctlError(first.text, hint=first.hint)), body=first.text)
