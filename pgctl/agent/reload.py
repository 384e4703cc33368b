"""Splits a reloaded configuration into what a running agent can apply and what it cannot. Pure.

The second part keeps its old values, and every reload names it until the agent is restarted.
"""

from dataclasses import replace

from pgctl.config.sections import Configuration, StoreSection

CREDENTIALS = frozenset(
    {"username", "password", "token", "cacert", "cert", "key", "key_password", "auth_data", "sasl_options", "set_acls"}
)
"""These options of a DCS say how to log in, not where it is."""

RESTART_AGENT = "restart the agent for it, which on the leader is a switchover"


def split_reloadable(new: Configuration, running: Configuration) -> tuple[Configuration, tuple[str, ...]]:
    """Returns the configuration to apply, and the names of the changed settings that need a restart of the agent.

    The configuration to apply is `new`, except that such settings keep their values from `running`.
    """
    # Of the agent's own section only the tags and the site can change. The server's two directories cannot change.
    agent = running.agent._replace(tags=new.agent.tags, site=new.agent.site)
    postgres = replace(new.postgres, data_dir=running.postgres.data_dir, config_dir=running.postgres.config_dir)
    store = new.store._replace(scope=running.store.scope)
    needs_restart = []
    if agent != new.agent:
        needs_restart.append("name, scope or run_dir")
    if postgres != new.postgres:
        needs_restart.append("data_dir or config_dir")
    return new._replace(agent=agent, postgres=postgres, store=store), tuple(needs_restart)


def is_same_dcs(new: StoreSection, running: StoreSection) -> bool:
    """Returns whether both sections name the same DCS, whatever their credentials.

    For etcd one common host is enough, because hosts come and go.
    """
    new_options = _without_credentials(new)
    running_options = _without_credentials(running)
    if new.kind == "etcd3" and _have_common_host(new_options.get("hosts"), running_options.get("hosts")):
        new_options["hosts"] = running_options["hosts"]
    return (new.kind, new.namespace, new_options) == (running.kind, running.namespace, running_options)


def _without_credentials(section: StoreSection) -> dict[str, object]:
    return {name: value for name, value in section.options.items() if name not in CREDENTIALS}


def _have_common_host(hosts: object, other_hosts: object) -> bool:
    return isinstance(hosts, list) and isinstance(other_hosts, list) and any(host in other_hosts for host in hosts)
