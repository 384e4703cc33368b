"""The real HAProxy and PgBouncer, where there are such, kept to this host."""

import pytest

HAPROXY = "haproxy"
PGBOUNCER = "pgbouncer"

needs_haproxy = pytest.mark.needs(HAPROXY)
needs_pgbouncer = pytest.mark.needs(PGBOUNCER)


def on_loopback(text: str) -> str:
    """The file that `pgctl haproxy` prints, for a test: it listens on the loopback alone.

    Without a section `resolvers default` HAProxy makes one, and opens a socket to this host's DNS server.
    """
    return "resolvers default\n" + text.replace("    bind :", "    bind 127.0.0.1:")
