"""Checks whether a switchover or failover is possible now. Asks the members for their state."""

import logging
from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime

from pgctl.agent.shared.command_queue import Reply
from pgctl.ha.failover import candidates
from pgctl.ha.lease import failsafe
from pgctl.ha.types.view import View
from pgctl.model.failover import sync_candidate
from pgctl.model.failover.failover_checks import rejections
from pgctl.model.overview import acting_leader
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
    """Returns the statuses that the check of the request needs, by member name.

    If the request names a candidate, asking that member is enough, except in quorum mode. Otherwise all are asked. This
    member's own status is always included, because without a leader the candidate itself receives a failover request.
    """
    to_ask = [member for member in cluster.members if member.api_url and member.name != view.me]
    if request.candidate and not cluster.sync.quorum:
        # A leader's answer says whether it makes the candidate synchronous, and whether it reaches the DCS. If it gives
        # none, the candidate of a failover may lag by any amount.
        may_lack_dcs = cluster.settings.pause or failsafe.is_any_member_bound(view)
        leader_matters = sync_candidate.is_pending(cluster, request) or may_lack_dcs or not request.switchover
        names = (request.candidate, cluster.leader_name if leader_matters else None)
        to_ask = [member for member in to_ask if member.name in names]
    # In failsafe mode and in a pause a leader may still serve although its key has expired.
    if cluster.settings.pause or failsafe.is_any_member_bound(view):
        to_ask += [member for member in membership.possible_failsafe_leaders(cluster) if member not in to_ask]
    if not request.candidate or cluster.sync.quorum:  # all are asked, and the leader's cycle gives each its whole time
        client = client.waiting_once()
    statuses = {status.name: status for status in client.status(to_ask, budget=budget)}
    return statuses | {view.me: candidates.own_status(view)}


def refusal(
    cluster: Cluster,
    request: FailoverRequest,
    statuses: Mapping[str, PeerStatus] | None,
    now: datetime,
    *,
    failover: bool,
) -> Reply | None:
    """Returns the reply that refuses the request, or None. A scheduled request has no `statuses`: only the DCS counts."""
    cluster = acting_leader.add(cluster, (statuses or {}).values())
    problems = rejections(cluster, request, now=now, statuses=statuses, failover=failover)
    if not problems:
        return None
    log.info("refused: %s", "; ".join(f"{problem.text} {problem.hint}".strip() for problem in problems))
    first_problem = problems[0]
    if not first_problem.rests_on_answers:  # the problem lies in the request, and not in the candidates' state
        return Reply(first_problem.status, first_problem.text)
    # The client may reach a member that this agent does not, so it needs the hint to understand the refusal. The body must
    # stay Patroni's text, so the hint is only in a header.
    reply = Reply.of_error(first_problem.status, PgctlError(first_problem.text, hint=first_problem.hint))
    return replace(reply, body=first_problem.text)
