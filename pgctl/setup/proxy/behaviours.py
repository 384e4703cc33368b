"""The behaviours of the proxies that a client can notice, and that an earlier release lacked. Pure.

Installing a package must change nothing for clients, and yet the new release writes the proxies' files from then on. So each
such behaviour is a cluster-wide setting, which is on by default. If a host's files lack a behaviour on which the settings
are silent, the host stores `pending` before it writes any file. Hosts that join or are rebuilt then do the same as the
others. `pgctl upgrade` names what is pending, and asks.

A change to `programs` that a client can notice needs a row here.
"""

from collections.abc import Mapping
from typing import NamedTuple

from pgctl.model.settings.settings_table import Consent, Settings
from pgctl.primitives.units import parse_bool
from pgctl.setup.proxy import programs
from pgctl.setup.proxy.programs import HAPROXY, PGBOUNCER, Program


class Behaviour(NamedTuple):
    setting: str
    program: Program
    evidence: str
    """A text that the program's file contains only if it has this behaviour."""
    effect: str
    """What clients notice when it is turned on."""


ALL = (
    Behaviour(
        "pooler_reset",
        PGBOUNCER,
        "server_reset_query_always = 1",
        "The pooler will reset a session after each transaction, so that no client gets another's settings or prepared "
        "statements. An application that sets its search_path, role or isolation level once then loses that without an "
        "error, so move it to port 5000 first. A short transaction will take about twice the processor time.",
    ),
    Behaviour(
        "pooler_refusal",
        PGBOUNCER,
        programs.REFUSAL_COMMENT,
        "A pooler that has reached no primary for 20 s will end its sessions and refuse connections, so that clients try "
        "the next host of their connection string.",
    ),
    Behaviour(
        "read_port_lag_check",
        HAPROXY,
        "lag_time=",
        "Port 5001 will leave out standbys that are delayed or far behind. If none is left, it leads to the primary.",
    ),
    Behaviour(
        "read_port_affinity",
        HAPROXY,
        "balance source",
        "Port 5001 will lead all sessions from one address to the same standby, so that a query can be cancelled.",
    ),
)


def to_preserve(config: Mapping[str, object], files: Mapping[Program, str | None]) -> dict[str, str]:
    """Returns the settings to store, so that new files behave as these present ones. A missing file has the text None.

    A value that is absent or unreadable is no consent.
    """
    undecided = (each for each in ALL if parse_bool(config.get(each.setting)) is None)
    lacking = (each for each in undecided if (text := files[each.program]) and each.evidence not in text)
    return {each.setting: Consent.PENDING.value for each in lacking}


def turned_on(settings: Settings) -> tuple[str, ...]:
    """Returns the names of the behaviours that the settings ask for."""
    return tuple(each.setting for each in ALL if getattr(settings, each.setting) is Consent.ON)


def pending(settings: Settings) -> tuple[Behaviour, ...]:
    """Returns the pending behaviours of the programs that the cluster runs. In a pair the primary cluster decides."""
    if settings.pair is not None and not settings.pair.is_primary:
        return ()
    running = programs.needed(settings.proxy) if settings.proxy and settings.proxy.hosts else ()
    return tuple(each for each in ALL if each.program in running and getattr(settings, each.setting) is Consent.PENDING)
