"""What a lost cluster needs besides its data to serve again, and how the repository keeps that. Reads and writes no file.

It is an annotation of the newest backup: pgBackRest has no other public way to store a document. pgBackRest encrypts its
annotations, but takes them on its command line and shows them to whatever monitors `info`. So this one is encrypted too.
"""

import base64
import json
import zlib
from collections.abc import Mapping, Sequence
from contextlib import suppress
from types import MappingProxyType
from typing import NamedTuple

from pgctl.backup import cipher
from pgctl.backup.contents import Archive
from pgctl.config.sections import Configuration
from pgctl.model.members.member import empty_mapping
from pgctl.model.settings import pair_setting
from pgctl.model.settings.pair_setting import Address
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import json_values
from pgctl.primitives.errors import PgctlError

ANNOTATION = "pgctl-service"
_FORMAT = "1"


class Service(NamedTuple):
    settings: Mapping[str, object]
    """The cluster's `/config`."""
    accounts: Mapping[str, object] = empty_mapping()
    """Place in the agent's file, such as `restapi.reader` → its username and password."""
    ca_certificate: str = ""
    ca_key: str = ""
    """Both are empty unless `pgctl setup` made the cluster."""
    scope: str = ""
    members: Mapping[str, Address] = MappingProxyType({})
    """Where a rebuild asks whether the cluster still runs. Earlier releases stored neither this nor `scope`."""

    def __repr__(self) -> str:
        return "Service(...)"


def from_configuration(
    settings: Mapping[str, object], own: Configuration, ca_certificate: str = "", ca_key: str = ""
) -> Service:
    """As the primary has it. Its own lines for pg_hba.conf and pg_ident.conf take the place of the cluster's."""
    local = {
        key: lines for key, lines in own.postgres.local.items() if str(key).startswith(("pg_hba", "pg_ident")) and lines
    }
    section = {**json_values.fields(settings.get("postgresql")), **local}
    accounts = {
        "restapi.authentication": own.rest.administrator,
        "restapi.operator": own.rest.operator,
        "restapi.reader": own.rest.reader,
        "postgresql.authentication.superuser": own.postgres.superuser,
        "postgresql.authentication.replication": own.postgres.replication,
    }
    known = {at: {"username": each.username, "password": each.password} for at, each in accounts.items() if each.password}
    unpaired = {key: value for key, value in settings.items() if key != "pair"}  # a restored cluster has no partner
    return Service({**unpaired, "postgresql": section}, known, ca_certificate, ca_key)


def with_members(service: Service, cluster: Cluster) -> Service:
    """Returns the service with the cluster's name, and the addresses of its members."""
    reachable = (each for each in membership.with_silent(cluster) if each.api_url)
    members = {str(each.name): Address(each.api_url or "", each.conn_url or "") for each in reachable}
    return service._replace(scope=cluster.scope, members=members)


def dump(service: Service) -> str:
    """Equal services give equal texts."""
    document = service._asdict() | {"members": pair_setting.to_mapping(service.members)}
    return json.dumps(json_values.load(json_values.dump(document)), sort_keys=True)


def seal(service: Service, passphrase: str) -> str:
    """The annotation's value: the format, a dot, and base64url without padding."""
    sealed = cipher.encrypt(zlib.compress(dump(service).encode()), passphrase)
    return f"{_FORMAT}.{base64.urlsafe_b64encode(sealed).decode().rstrip('=')}"


def unseal(value: str, passphrase: str) -> Service:
    """The reverse of `seal`. Raises PgctlError."""
    version, _, text = value.partition(".")
    if version != _FORMAT:
        raise PgctlError("the settings in the repository were written by a later release of pgctl", hint="Update pgctl.")
    try:
        found = json_values.fields(
            json.loads(zlib.decompress(cipher.decrypt(base64.urlsafe_b64decode(f"{text}=="), passphrase)))
        )
    except (PgctlError, ValueError, zlib.error) as error:
        raise PgctlError("the settings in the repository are damaged", detail=str(error)) from error
    settings, accounts = (json_values.fields(found.get(name)) for name in ("settings", "accounts"))
    ca_certificate, ca_key, scope = (str(found.get(name) or "") for name in ("ca_certificate", "ca_key", "scope"))
    return Service(settings, accounts, ca_certificate, ca_key, scope, pair_setting.read_members(found.get("members")))


def last_known(archives: Sequence[Archive], passphrase: str) -> Service:
    """Returns the service that was stored last. It has no settings and no members if none can be read."""
    with suppress(PgctlError):
        if values := list(sealed_by_label(archives).values()):
            return unseal(values[-1], passphrase)
    return Service({})


def sealed_by_label(archives: Sequence[Archive]) -> dict[str, str]:
    """Label → value, of the backups that have the annotation; the one in effect is the last."""
    stored = (each for archive in archives for each in archive.stored_backups)
    return {each.backup.label: str(each.annotations[ANNOTATION]) for each in stored if each.annotations.get(ANNOTATION)}
