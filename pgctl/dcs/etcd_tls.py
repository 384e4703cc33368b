"""Explains the failure of a request in plain HTTP to an etcd with TLS, which just closes the connection."""

from collections.abc import Iterator
from contextlib import contextmanager

from pgctl.primitives import net
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import NoReply, NotSent
from pgctl.primitives.units import Seconds

_PROBE_WITHIN = 1.0


@contextmanager
def explain_missing_tls(section: str, url: str, timeout: Seconds, clock: Clock, *, has_answered: bool) -> Iterator[None]:
    """Gives a failed request in the block a clear message, if it sent plain HTTP to an etcd that expects TLS.

    The error keeps its class, and the probe for TLS stays within `timeout`. No probe is made if etcd has answered before.
    """
    end = clock.now() + timeout
    try:
        yield
    except (NotSent, NoReply) as error:
        # A server that cannot be connected to, or that stays silent, is down: TLS is not the reason.
        cause_of_outage = OSError if isinstance(error, NotSent) else TimeoutError
        is_unreachable = isinstance(error.__cause__, cause_of_outage)
        may_expect_tls = url.startswith("http:") and not has_answered and not is_unreachable
        if not may_expect_tls or not net.speaks_tls(url, Seconds(min(_PROBE_WITHIN, end - clock.now()))):
            raise
        hint = (
            f"Set {section}.protocol to https, with cacert, cert and key. "
            "A host that is no member needs none of that with a file from `pgctl access new NAME`."
        )
        raise type(error)(f"{url.removeprefix('http://')} expects TLS, and was sent plain HTTP", hint=hint) from error
