"""Explains the failure of a request in plain HTTP to an etcd with TLS, which just closes the connection."""

from collections.abc import Iterator
from contextlib import contextmanager

from pgctl.primitives import net
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import NoReply, NotSent
from pgctl.primitives.units import Seconds

_PROBE_WITHIN = 1.0


@contextmanager
def explain_missing_tls(section: str, url: str, timeout: Seconds, clock: Clock, *, is_known: bool) -> Iterator[None]:
    """Names the cause if a request in the block fails for that reason. The error keeps its kind, and `timeout` holds.

    If etcd `is_known` to have answered before, no time is spent on that.
    """
    end = clock.now() + timeout
    try:
        yield
    except (NotSent, NoReply) as error:
        is_down = isinstance(error.__cause__, OSError if isinstance(error, NotSent) else TimeoutError)
        is_suspect = url.startswith("http:") and not is_known and not is_down
        if not is_suspect or not net.speaks_tls(url, Seconds(min(_PROBE_WITHIN, end - clock.now()))):
            raise
        hint = (
            f"Set {section}.protocol to https, with cacert, cert and key. "
            "A host that is no member needs none of that with a file from `pgctl access new NAME`."
        )
        raise type(error)(f"{url.removeprefix('http://')} expects TLS, and was sent plain HTTP", hint=hint) from error
