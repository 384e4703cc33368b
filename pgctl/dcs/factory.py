"""Opens the DCS that a configuration section names.

A DCS's module is imported on demand, because loading every client library would slow down each command.
"""

import importlib
from collections.abc import Callable, Mapping
from typing import Any

from pgctl.config.sections import StoreSection
from pgctl.dcs.store import Store
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import ConfigError

_STORES: Mapping[str, str] = {
    "consul": "consul.store.ConsulStore",
    "etcd": "etcd2.store.Etcd2Store",
    "etcd3": "etcd3.store.Etcd3Store",
    "kubernetes": "kubernetes.store.KubernetesStore",
    "sqlite": "sqlite.store.SqliteStore",
    "zookeeper": "zookeeper.store.ZookeeperStore",
}
"""Kind → class, which is made with a section and a clock."""
_EXTRAS: Mapping[str, str] = {"consul": "consul", "dns": "srv", "etcd": "etcd", "kazoo": "zookeeper"}
"""Library → the extra that installs it."""


def start_warning(section: StoreSection) -> str | None:
    """Returns the limitation of this kind of DCS that an agent logs when it starts, or None."""
    return "the embedded DCS serves members on this host only, and is gone with it" if section.kind == "sqlite" else None


def open_store(section: StoreSection, clock: Clock) -> Store:
    """Opens the DCS of one cluster, or of all clusters of the namespace if the scope is empty. Sends no request.

    Raises ConfigError if the kind is unknown, its client library is missing, or its options are wrong.
    """
    if section.kind not in _STORES:
        supported = ", ".join(sorted(_STORES))
        raise ConfigError(
            f'DCS "{section.kind}" is not supported by this version', hint=f"Use one of those that are: {supported}."
        )
    module, _, class_name = _STORES[section.kind].rpartition(".")
    store_class: Callable[..., Store] = getattr(_import(section.kind, module), class_name)
    if section.kind in ("etcd", "etcd3"):
        srv_domain, _ = _import(section.kind, "etcd_options").srv_domain(section.options)
        if srv_domain:
            etcd_dns = _import(section.kind, "etcd_dns")
            return store_class(section, clock, etcd_dns.endpoint_finder(section.kind, section.options, clock))
    return store_class(section, clock)


def _import(kind: str, name: str) -> Any:
    """Imports a module of this package. If a library is missing, raises ConfigError with the extra to install."""
    try:
        return importlib.import_module(f"pgctl.dcs.{name}")
    except ModuleNotFoundError as error:
        library = (error.name or "").partition(".")[0]
        if library not in _EXTRAS:
            raise
        raise ConfigError(
            f'DCS "{kind}" needs the Python library {library}, which is not installed',
            hint=f'Install pgctl again from its checkout, and give pip, pipx or uv ".[{_EXTRAS[library]}]" instead of ".".',
        ) from error
