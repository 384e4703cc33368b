"""Splits a reloaded configuration into what a running agent can apply and what it cannot. Pure.

The second part keeps its old values, and every reload names it until the agent is restarted.
"""

from dataclasses import replace
from typing import NamedTuple

from pgctl.config.sections import Configuration, StoreSection
from pgctl.model.stored.cluster import Cluster

CREDENTIALS = frozenset(
    {"username", "password", "token", "cacert", "cert", "key", "key_password", "auth_data", "sasl_options", "set_acls"}
)
"""These options of a DCS say how to log in, not where it is."""

RESTART_AGENT = "restart the agent for it, which on the leader is a switchover"


class Reloaded(NamedTuple):
    """What a reload has to say, in sentences."""

    not_applied: tuple[str, ...] = ()
    """The settings that keep their former values, each with its fix."""
    warnings: tuple[str, ...] = ()
    """What else is wrong with the file, such as a key that is not known."""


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


def too_late(new: Configuration, last: Configuration, cluster: Cluster | None) -> tuple[str, ...]:
    """Returns a sentence if `bootstrap` has changed, although the cluster is known to exist."""
    if new.bootstrap in (None, last.bootstrap) or cluster is None or not cluster.initialize:
        return ()
    return ("bootstrap: it counts only for a new cluster; change the settings of this one with `pgctl edit-config`",)


def has_other_values(new: Configuration, last: Configuration) -> bool:
    """Returns whether two readings of the file differ. etcd's hosts do not count: the agent itself keeps them up to date."""

    def values(configuration: Configuration) -> Configuration:
        options = {name: value for name, value in configuration.store.options.items() if name != "hosts"}
        return configuration._replace(store=configuration.store._replace(options=options), warnings=())

    return values(new) != values(last) or not is_same_dcs(new.store, last.store)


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
