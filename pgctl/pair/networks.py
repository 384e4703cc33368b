"""This module lets the applications of either site connect to a primary at the other site.

In pg_hba.conf, `samenet` means the server's own network. That is another network after a switch to the other site, so both
sites' networks are listed explicitly.
"""

import ipaddress
from collections.abc import Iterable, Mapping

from pgctl.model.values import json_values, pg_syntax
from pgctl.setup.proxy import services

_ADDRESS_INDEX = 3
"""The index of the address among the fields of a line in pg_hba.conf."""


def local_network(address: str) -> str:
    """Returns the network of this host's interface that has the given address. Raises PgctlError."""
    return str(ipaddress.ip_interface(services.interface_of(address, services.read_interfaces())).network)


def with_hba_lines_for(config: Mapping[str, object], networks: Iterable[str]) -> Mapping[str, object]:
    """Returns the settings with a copy of each `samenet` line of pg_hba.conf for each of the given networks.

    A copy follows its original, and is not added if it exists already. Raises ValueError for an invalid network.
    """
    unique_networks = list(dict.fromkeys(str(ipaddress.ip_network(network)) for network in networks))
    section = json_values.fields(config.get("postgresql"))
    stored_lines = json_values.texts(section.get("pg_hba"))
    lines = []
    for line in stored_lines:
        fields = pg_syntax.hba_fields(line)
        lines.append(line)
        if fields[_ADDRESS_INDEX : _ADDRESS_INDEX + 1] == ["samenet"]:
            leading_fields = fields[:_ADDRESS_INDEX]
            trailing_fields = fields[_ADDRESS_INDEX + 1 :]
            copies = (" ".join((*leading_fields, network, *trailing_fields)) for network in unique_networks)
            lines += [copy for copy in copies if copy not in stored_lines]
    return config if len(lines) == len(stored_lines) else {**config, "postgresql": {**section, "pg_hba": lines}}
