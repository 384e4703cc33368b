"""Formats a configuration for `--validate-config --print`, without its secrets, because playbooks log their output."""

from collections.abc import Mapping

import yaml

from pgctl.config import table
from pgctl.model.settings import secret_settings
from pgctl.primitives import quoting

_LOGINS = ("zookeeper.auth_data", "zookeeper.set_acls")
"""These keys hold passwords or their hashes, which their names do not show."""
_HEADERS = ("restapi.http_extra_headers", "restapi.https_extra_headers")
"""A header of any name may carry a secret."""


def as_yaml(document: Mapping[str, object]) -> str:
    return yaml.safe_dump(_without_secrets(document, ()), allow_unicode=True)


def _without_secrets(value: object, path: tuple[str, ...]) -> object:
    key_path = ".".join(path)
    if key_path in table.PATH_KEYS:  # `keyfile` and `pgpass` only say where a secret is
        return value
    if key_path in _LOGINS or ".".join(path[:-1]) in _HEADERS or (path and quoting.is_secret_name(path[-1])):
        return quoting.HIDDEN
    if isinstance(value, Mapping):
        if key_path == "bootstrap.dcs":
            return secret_settings.without_secrets(value)
        return {str(name): _without_secrets(inner, (*path, str(name))) for name, inner in value.items()}
    if isinstance(value, list | tuple):
        return [_without_secrets(item, path) for item in value]
    return quoting.without_secrets(value) if isinstance(value, str) else value
