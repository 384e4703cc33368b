"""Checks the permissions of a Consul token, without changing anything.

A member must write its key, its session and its service. For a timely failover its sessions must also be on the catalog node
`NODE`. Otherwise the leader lock needs a lock delay, and a lost leader is replaced later (see `store`).
"""

from collections.abc import Mapping

from pgctl.dcs import client_errors
from pgctl.dcs.consul.client import ConsulClient
from pgctl.dcs.consul.lease import NODE
from pgctl.model.reports.dcs_servers import FailoverDelay
from pgctl.primitives.units import Instant

_POLICY_RULES = f'`node "{NODE}" {{ policy = "write" }}` and `session "{NODE}" {{ policy = "write" }}`'
TOKEN_LACKS_RIGHT = FailoverDelay(
    f'the Consul token lacks a right that pgctl-agent needs, for the node "{NODE}"',
    "it may not write that node or its sessions, without which an agent must protect the leader lock by a lock delay",
    f"add {_POLICY_RULES} to the token's policy, before a move from Patroni. Restart the agents of pgctl that already run",
)
LEADER_HAS_DELAY = FailoverDelay(
    "the leader lock has a lock delay in Consul",
    f'the session of the leader is not on the node "{NODE}"',
    f"make sure that the policy of the members' token has {_POLICY_RULES}, and then restart the agents",
)
_NEGLIGIBLE_DELAY_NS = 10**9


def failover_delay(
    client: ConsulClient, session: Mapping[str, object], *, has_members_token: bool, end: Instant
) -> FailoverDelay | None:
    """Returns why the leader lock has or would get an unintended lock delay, or None.

    It asks for the token's permissions; only an explicit no from Consul counts, and no answer (None) does not. It also looks
    at the leader's `session`, which may be older than the token's policy. `has_members_token` says that `client` has the
    token that the members use.
    """
    may_create_sessions = client.may_write("session", NODE, end=end)  # only the members' token needs this
    if has_members_token and may_create_sessions is False:
        return TOKEN_LACKS_RIGHT
    # A token that may create these sessions is meant for members. It must also register the node, unless that exists.
    node_exists = session.get("Node") == NODE
    if may_create_sessions and not node_exists and client.may_write("node", NODE, end=end) is False:
        return TOKEN_LACKS_RIGHT
    is_delay_intended = session.get("Checks") or session.get("NodeChecks")  # a session with health checks needs one
    delay_ns = session.get("LockDelay")
    has_delay = isinstance(delay_ns, int) and delay_ns > _NEGLIGIBLE_DELAY_NS
    return LEADER_HAS_DELAY if has_delay and not is_delay_intended else None


def check(client: ConsulClient, member_key: str, service: str | None, *, end: Instant) -> None:
    """Raises Refusal if Consul says that the token could not keep that member's key, its session or its service."""
    node = client.read_holder(member_key, end=end).get("Node")  # only a token with a right to the session sees it
    names_by_resource = {"key": member_key, "session": str(node or NODE)} | ({"service": service} if service else {})
    for resource, name in names_by_resource.items():
        if client.may_write(resource, name, end=end) is False:
            text = f'the token may not write the {resource} "{name}"'
            raise client_errors.denial("Consul", text, "Give consul.token a policy that allows it.")
