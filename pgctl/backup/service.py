"""Defines the *service*: what a lost cluster needs besides its data, such as its settings. No I/O.

Every host that makes a staging copy has the passphrase. So the service has nothing with which such a host could log in to
the cluster and change it: neither the CA's key, nor any password but that of the REST API's reader.

The repository keeps it as an annotation of the newest backup, because pgBackRest has no other public way to store a
document. pgBackRest encrypts its annotations, but takes them on its command line and shows them to whatever monitors `info`.
So pgctl encrypts (*seals*) this one itself.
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
"""The version of the format, with which a sealed value begins."""


class Service(NamedTuple):
    """What is needed, besides a backup, to rebuild a lost cluster so that its clients and agents can use it again."""

    settings: Mapping[str, object]
    """The cluster's `/config`."""
    accounts: Mapping[str, object] = empty_mapping()
    """The username and password of `restapi.reader`, under that path. Earlier releases stored all the agents' accounts."""
    ca_certificate: str = ""
    """It is empty unless `pgctl setup` made the cluster."""
    ca_key: str = ""
    """Only earlier releases stored it. Otherwise a rebuild gets the CA from the operator."""
    scope: str = ""
    members: Mapping[str, Address] = MappingProxyType({})
    """The members' addresses, at which a rebuild checks whether the cluster still runs.

    Earlier releases stored neither this nor `scope`.
    """

    def __repr__(self) -> str:
        return "Service(...)"  # keeps passwords and the key out of logs


def from_configuration(settings: Mapping[str, object], configuration: Configuration, ca_certificate: str = "") -> Service:
    """Returns the service from the cluster's settings and the primary's local configuration.

    The primary's local lines for pg_hba.conf and pg_ident.conf take the place of the cluster's.
    """
    local_auth_rules = {
        key: lines
        for key, lines in configuration.postgres.local.items()
        if str(key).startswith(("pg_hba", "pg_ident")) and lines
    }
    section = {**json_values.fields(settings.get("postgresql")), **local_auth_rules}
    # A rebuild asks the old members with this account whether they still run, and monitoring continues with it.
    reader = configuration.rest.reader
    accounts = {"restapi.reader": {"username": reader.username, "password": reader.password}} if reader.password else {}
    # A restored cluster has no partner.
    settings_without_pair = {key: value for key, value in settings.items() if key != "pair"}
    return Service({**settings_without_pair, "postgresql": section}, accounts, ca_certificate)


def with_members(service: Service, cluster: Cluster) -> Service:
    """Returns the service with the cluster's name, and the addresses of its members."""
    # This includes the known members whose key in the DCS has expired.
    members_with_url = (member for member in membership.with_silent(cluster) if member.api_url)
    members = {str(member.name): Address(member.api_url or "", member.conn_url or "") for member in members_with_url}
    return service._replace(scope=cluster.scope, members=members)


def dump(service: Service) -> str:
    """Returns the service as JSON, with sorted keys, so that equal services give equal texts."""
    document = service._asdict() | {"members": pair_setting.to_mapping(service.members)}
    plain_document = json_values.load(json_values.dump(document))  # only dicts and lists, which `json` can sort
    return json.dumps(plain_document, sort_keys=True)


def seal(service: Service, passphrase: str) -> str:
    """Returns the encrypted value of the annotation: the format's version, a dot, and base64url without padding."""
    sealed = cipher.encrypt(zlib.compress(dump(service).encode()), passphrase)
    return f"{_FORMAT}.{base64.urlsafe_b64encode(sealed).decode().rstrip('=')}"


def unseal(value: str, passphrase: str) -> Service:
    """Decrypts and parses a value that `seal` has made. Raises PgctlError."""
    version, _, text = value.partition(".")
    if version != _FORMAT:
        raise PgctlError("the settings in the repository were written by a later release of pgctl", hint="Update pgctl.")
    try:
        compressed = cipher.decrypt(base64.urlsafe_b64decode(f"{text}=="), passphrase)
        document = json_values.fields(json.loads(zlib.decompress(compressed)))
    except (PgctlError, ValueError, zlib.error) as error:
        raise PgctlError("the settings in the repository are damaged", detail=str(error)) from error
    return Service(
        settings=json_values.fields(document.get("settings")),
        accounts=json_values.fields(document.get("accounts")),
        ca_certificate=str(document.get("ca_certificate") or ""),
        ca_key=str(document.get("ca_key") or ""),
        scope=str(document.get("scope") or ""),
        members=pair_setting.read_members(document.get("members")),
    )


def last_known(archives: Sequence[Archive], passphrase: str) -> Service:
    """Returns the service that was stored last. It has no settings and no members if none can be read."""
    with suppress(PgctlError):
        if values := list(sealed_by_label(archives).values()):
            return unseal(values[-1], passphrase)
    return Service(settings={})


def sealed_by_label(archives: Sequence[Archive]) -> dict[str, str]:
    """Returns the sealed service of each backup that has one, by the backup's label. The last one is in effect."""
    sealed = {}
    for archive in archives:
        for stored in archive.stored_backups:
            if value := stored.annotations.get(ANNOTATION):
                sealed[stored.backup.label] = str(value)
    return sealed
