"""What a DCS reports to `pgctl doctor` about the time that a failover takes."""

from typing import NamedTuple


class FailoverDelay(NamedTuple):
    """This is why the DCS would keep a lost leader's lock for longer than the `ttl`, and what to do about it."""

    problem: str
    evidence: str
    remedy: str
