"""Lets the applications of either site reach a primary at the other one, where `samenet` means another network."""

import ipaddress
from collections.abc import Iterable, Mapping

from pgctl.model.values import json_values, pg_syntax
from pgctl.setup.proxy import services

_ADDRESS = 3
"""The place of the address among the fields of a line in pg_hba.conf."""


def of_address(address: str) -> str:
    """Returns the network in which this host has that address. Raises PgctlError."""
    return str(ipaddress.ip_interface(services.interface_of(address, services.read_interfaces())).network)


def admitting(config: Mapping[str, object], networks: Iterable[str]) -> Mapping[str, object]:
    """Returns the settings in which each line for `samenet` is followed by the same for these networks.

    Raises ValueError for one that is no network.
    """
    named = list(dict.fromkeys(str(ipaddress.ip_network(network)) for network in networks))
    section = json_values.fields(config.get("postgresql"))
    stored = json_values.texts(section.get("pg_hba"))
    lines = []
    for line in stored:
        fields = pg_syntax.hba_fields(line)
        lines.append(line)
        if fields[_ADDRESS : _ADDRESS + 1] == ["samenet"]:
            twins = (" ".join((*fields[:_ADDRESS], network, *fields[_ADDRESS + 1 :])) for network in named)
            lines += [twin for twin in twins if twin not in stored]
    return config if len(lines) == len(stored) else {**config, "postgresql": {**section, "pg_hba": lines}}
