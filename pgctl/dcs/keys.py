"""The names of the keys under a cluster's path. They are Patroni's, so that its members read them too."""

import re

LEADER = "leader"
INITIALIZE = "initialize"
CONFIG = "config"
STATUS = "status"
OPTIME = "optime/leader"
HISTORY = "history"
FAILOVER = "failover"
SYNC = "sync"
FAILSAFE = "failsafe"
EVENTS = "events"
"""The event history; pgctl's own. Members that do not know a key ignore it."""
PROMOTION = "promotion"
"""The timeline that a promotion has claimed; pgctl's own."""
UPGRADE = "upgrade"
"""The plan of an upgrade to another major version; pgctl's own."""
JOIN_TOKENS = "join_tokens"
"""Tokens by which hosts may join, hashed; pgctl's own."""
ACCESS = "access"
"""The access files, with their tokens hashed; pgctl's own."""
BACKUP = "backup"
"""The state of the backups; pgctl's own."""
DRAINS = "drains"
"""The members that are out of service on purpose; pgctl's own."""
MEMBERS = "members/"


def base_path(namespace: str, scope: str) -> str:
    """Returns the path of a cluster's keys, such as `/service/prod`, without repeated or trailing slashes."""
    return re.sub(r"/+", "/", f"/{namespace or 'service'}/{scope}").rstrip("/")


def member(name: str) -> str:
    return MEMBERS + name


def member_name(key: str) -> str | None:
    """Returns the name in a key `members/<name>`, or None for any other key, such as `members/a/b`."""
    name = key.removeprefix(MEMBERS)
    return name if key.startswith(MEMBERS) and name and "/" not in name else None
