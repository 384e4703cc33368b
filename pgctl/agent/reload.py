"""Splits a reloaded configuration into what a running agent can apply and what it cannot. Pure.

The second part keeps its old values, and every reload names it until the agent is restarted.
"""

from dataclasses import replace

from pgctl.config.sections import Configuration, StoreSection

CREDENTIALS = frozenset(
    {"username", "password", "token", "cacert", "cert", "key", "key_password", "auth_data", "sasl_options", "set_acls"}
)
"""Options of a DCS that say how to log in, not where it is."""

RESTART_AGENT = "restart the agent for it, which on the leader is a switchover"


def split_reloadable(fresh: Configuration, last: Configuration) -> tuple[Configuration, tuple[str, ...]]:
    """Returns `fresh` with the values of `last` for all that needs a restart, and the names of those that differ."""
    agent = last.agent._replace(tags=fresh.agent.tags, site=fresh.agent.site)
    postgres = replace(fresh.postgres, data_dir=last.postgres.data_dir, config_dir=last.postgres.config_dir)
    differing = {"name, scope or run_dir": agent != fresh.agent, "data_dir or config_dir": postgres != fresh.postgres}
    kept = fresh._replace(agent=agent, postgres=postgres, store=fresh.store._replace(scope=last.store.scope))
    return kept, tuple(name for name, differs in differing.items() if differs)


def is_same_dcs(fresh: StoreSection, last: StoreSection) -> bool:
    """Whether both sections name the same DCS, ignoring credentials.

    For etcd one common host is enough, because hosts come and go.
    """
    places = [{name: value for name, value in each.options.items() if name not in CREDENTIALS} for each in (fresh, last)]
    named, known = (place.get("hosts") for place in places)
    if (
        fresh.kind == "etcd3"
        and isinstance(named, list)
        and isinstance(known, list)
        and any(host in known for host in named)
    ):
        places[0]["hosts"] = known
    return (fresh.kind, fresh.namespace, places[0]) == (last.kind, last.namespace, places[1])
