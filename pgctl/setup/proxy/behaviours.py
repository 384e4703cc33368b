"""Lists the behaviours of the proxies that a client can notice, and that an earlier release lacked. Pure.

Installing a package must change nothing for clients, and yet the new release writes the proxies' files from then on. So
each such behaviour has a cluster-wide setting, which is on by default. If that setting is not stored, and a host's present
files lack the behaviour, the host stores the value `pending` before it writes any file. The behaviour then stays off, also
on hosts that join or are rebuilt. `pgctl upgrade` lists the pending behaviours, and asks whether to turn them on.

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
        setting="pooler_reset",
        program=PGBOUNCER,
        evidence="server_reset_query_always = 1",
        effect="The pooler will reset a session after each transaction, so that no client gets another's settings or "
        "prepared statements. An application that sets its search_path, role or isolation level once then loses that "
        "without an error, so move it to port 5000 first. A short transaction will take about twice the processor time.",
    ),
    Behaviour(
        setting="pooler_refusal",
        program=PGBOUNCER,
        evidence=programs.REFUSAL_COMMENT,
        effect="A pooler that has reached no primary for 20 s will end its sessions and refuse connections, so that clients "
        "try the next host of their connection string.",
    ),
    Behaviour(
        setting="read_port_lag_check",
        program=HAPROXY,
        evidence="lag_time=",
        effect="Port 5001 will leave out standbys that are delayed or far behind. If none is left, it leads to the primary.",
    ),
    Behaviour(
        setting="read_port_affinity",
        program=HAPROXY,
        evidence="balance source",
        effect="Port 5001 will lead all sessions from one address to the same standby, so that a query can be cancelled.",
    ),
)


def to_preserve(config: Mapping[str, object], files: Mapping[Program, str | None]) -> dict[str, str]:
    """Returns the settings to store as `pending`, so that new files behave as the present ones do.

    `files` has the text of each program's main file, or None if that is missing. A setting whose value in `config` is
    absent or is not a boolean gives no consent to the behaviour.
    """
    settings_to_store = {}
    for behaviour in ALL:
        if parse_bool(config.get(behaviour.setting)) is not None:
            continue
        text = files[behaviour.program]
        if text and behaviour.evidence not in text:
            settings_to_store[behaviour.setting] = Consent.PENDING.value
    return settings_to_store


def turned_on(settings: Settings) -> tuple[str, ...]:
    """Returns the names of the behaviours that the settings ask for."""
    return tuple(behaviour.setting for behaviour in ALL if getattr(settings, behaviour.setting) is Consent.ON)


def pending(settings: Settings) -> tuple[Behaviour, ...]:
    """Returns the pending behaviours of the programs that the cluster runs. In a pair the primary cluster decides."""
    if settings.pair is not None and not settings.pair.is_primary:
        return ()
    running_programs = programs.needed(settings.proxy) if settings.proxy and settings.proxy.hosts else ()
    return tuple(
        behaviour
        for behaviour in ALL
        if behaviour.program in running_programs and getattr(settings, behaviour.setting) is Consent.PENDING
    )
