"""The member's side of a join: checks the token and the request of a new host, and builds the answer.

The host gets a certificate for its own key. A server also gets the CA's key and this member's configuration with its
passwords, so that the next host can ask any member. A witness gets neither. A host without a valid token learns only why it
is refused.

A *token* lets one host join. The DCS has a hash of its secret and, once it is used, a hash of that host's certificate
request. So the same host can repeat its request, and no other host can use the token. A *witness* is a host that runs etcd
and no server.
"""

import ipaddress
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from pgctl.config.layout import Layout
from pgctl.config.sections import Configuration
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.dcs.store import Applied
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.settings import memory_limits, proxy_setting
from pgctl.model.stored import join_tokens
from pgctl.model.stored.cluster import Cluster
from pgctl.model.stored.join_tokens import JoinToken
from pgctl.model.values import json_codec, json_values
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import PgctlError, RequestRefused
from pgctl.primitives.units import Seconds, Wall, show_duration
from pgctl.setup.certificates import ca
from pgctl.setup.files import configuration
from pgctl.setup.system import host
from pgctl.setup.system.facts import Needs
from pgctl.setup.system.steps import File

_DCS_TIMEOUT = Seconds(5.0)
_TOKEN_ATTEMPTS = 5
"""All tokens are in one key, so of two commands that make one at the same time, one has to write again."""
_MAX_CLOCK_SKEW = 300.0
"""The largest clock difference, in seconds. With more, certificates and tokens would expire at the wrong time."""


class Request(NamedTuple):
    """What a joining host sends. `certificate` is its certificate request, and `time` the time of its clock."""

    secret: str
    name: str
    address: str
    certificate: str
    time: float
    witness: bool = False
    also: tuple[str, ...] = ()
    """All addresses of the host, which its certificate must cover."""
    other_cluster: bool = False
    """Whether the host starts a standby cluster, which has its own etcd, instead of joining this one."""


class Inquiry(NamedTuple):
    """What a host sends to learn what it needs for a join, without using up its token."""

    secret: str
    witness: bool = False
    certificate: str = ""
    """The certificate request of an interrupted run. With it, a token that this run has used is still accepted."""


class Answer(NamedTuple):
    """The contents of the files that a joining host gets. The names of the fields are those of the JSON answer."""

    certificate: str
    authority: str
    """The text of `ca.crt`."""
    authority_key: str
    """The text of `ca.key`; empty for a witness."""
    configuration: str


def needs_in(config_text: str, layout: Layout) -> Needs:
    """Returns what a host with this configuration needs, as far as the file shows it."""
    postgresql_section = configuration.section(config_text, "postgresql")
    return Needs(
        data_dir=str(postgresql_section.get("data_dir") or ""),
        port=configuration.server_port(postgresql_section),
        bin_dir=str(postgresql_section.get("bin_dir") or ""),
        etcd=configuration.has_own_etcd(config_text, layout),
    )


def read_needs(body: Mapping[str, object]) -> Needs | None:
    """Reads a member's answer to an `Inquiry`; None if the body is not one."""
    try:
        proxy = proxy_setting.read(body["proxy"]) if body["proxy"] else None
    except (KeyError, ValueError):
        return None
    members = tuple(json_codec.read_stored(EtcdStatus, row) for row in json_values.rows(body.get("etcd_members")))
    return json_codec.read_stored(
        Needs, body, parameters=json_values.fields(body.get("parameters")), proxy=proxy, etcd_members=members
    )


def read_request(body: Mapping[str, object]) -> Request:
    """Reads a host's request. Raises RequestRefused if its name or address is invalid."""
    texts = {name: json_values.text(body.get(name)) or "" for name in ("secret", "name", "address", "certificate")}
    with suppress(ValueError):  # an address is invalid
        texts["address"] = str(ipaddress.ip_address(texts["address"]))
        all_addresses = tuple(str(ipaddress.ip_address(address)) for address in json_values.texts(body.get("also")))
        name_error = ca.name_error(texts["name"])
        if name_error is not None:
            raise RequestRefused(name_error)
        return Request(
            **texts,
            time=json_values.seconds(body.get("time")) or 0.0,
            witness=json_values.flag(body.get("witness")),
            also=all_addresses,
            other_cluster=json_values.flag(body.get("other_cluster")),
        )
    raise RequestRefused("address should be one of the host's own, such as 192.0.2.2")


class Admission:
    """Answers the requests of joining hosts, whose tokens it checks in the DCS. It is not thread-safe."""

    def __init__(self, store: ClusterStore, clock: Clock) -> None:
        self._store = store
        self._clock = clock

    def admit(self, request: Request, config: Configuration) -> Answer:
        """Uses up the host's token, signs its certificate, and returns its files.

        `config` is the configuration of this member. Raises RequestRefused, StoreUnreachable or OutcomeUnknown.
        """
        layout = layout_of(config)
        ca_key, config_text = _read_own_files(config, witness=request.witness)
        self._use_token(request)
        # The first host of a standby cluster gets a certificate here, but does not join this cluster's etcd.
        if not request.other_cluster:
            self._add_to_etcd_hosts(config.source, request.address, layout)
        ca_certificate = host.required_text(layout.ca_certificate)
        certificate = ca.sign(
            request.certificate,
            ca_certificate,
            ca_key,
            name=request.name,
            address=request.address,
            now=self._clock.wall(),
            witness=request.witness,
            also=request.also,
        )
        if request.witness:
            ca_key = ""
            config_text = configuration.witness_file(config_text, request.name)
        return Answer(certificate, authority=ca_certificate, authority_key=ca_key, configuration=config_text)

    def tell_needs(
        self, inquiry: Inquiry, config: Configuration, read_etcd: Callable[[], Sequence[EtcdStatus]]
    ) -> dict[str, object]:
        """Says what a host needs to join, so that it can check itself first. The token must be valid, and is not used up.

        Raises as `admit` does.
        """
        _, config_text = _read_own_files(config, witness=inquiry.witness)
        self._require_valid_token(inquiry)
        cluster = self._store.read(budget=_DCS_TIMEOUT, event_history=False)
        needs = needs_in(config_text, layout_of(config))
        proxy = cluster.settings.proxy
        parameters = _parameters_to_check(cluster.settings.postgresql, config_text)
        major = json_values.number((host.text_of(f"{needs.data_dir}/PG_VERSION") or "").strip())
        etcd_members = read_etcd() if needs.etcd else ()
        return {
            "data_dir": needs.data_dir,
            "port": needs.port,
            "bin_dir": needs.bin_dir,
            "major": major,
            "parameters": parameters,
            "identifier": cluster.known_identifier,
            "backups": bool(cluster.settings.postgresql.get("backup_repository")),
            "etcd": needs.etcd,
            "etcd_members": [{"name": member.name, "version": member.version} for member in etcd_members],
            "proxy": {"virtual_address": proxy.virtual_address, "pooler": proxy.pooler} if proxy and proxy.hosts else None,
        }

    def _require_valid_token(self, inquiry: Inquiry) -> None:
        """Raises RequestRefused if the token is unknown, has expired, or was used by another host."""
        secret_hash = ca.digest(inquiry.secret)
        request_hash = ca.digest(inquiry.certificate)
        tokens, _ = self._store.read_tokens(budget=_DCS_TIMEOUT)
        token = next((token for token in tokens if token.secret == secret_hash), None)
        if refusal := join_tokens.refusal(token, request_hash, self._clock.wall()):
            raise RequestRefused(refusal)

    def _use_token(self, request: Request) -> None:
        """Marks the token as used. If two hosts present it at the same time, only one succeeds."""
        now = self._clock.wall()
        request_hash = ca.digest(request.certificate)
        tokens, revision = self._store.read_tokens(budget=_DCS_TIMEOUT)
        secret_hash = ca.digest(request.secret)
        token = next((token for token in tokens if token.secret == secret_hash), None)
        if refusal := join_tokens.refusal(token, request_hash, now):
            raise RequestRefused(refusal)
        skew = request.time - now
        if abs(skew) > _MAX_CLOCK_SKEW:
            raise RequestRefused(_describe_clock_skew(request.name, skew))
        cluster = self._store.read(budget=_DCS_TIMEOUT, event_history=False)
        # An unknown token, and one that another host has used, were refused above.
        if token is None or token.used_by:
            return  # the same host asks again, because the first answer did not reach it
        _require_unused_name(cluster, request.name)
        used_token = JoinToken(token.secret, token.expires, used_by=request.name, request=request_hash)
        outcome = self._store.write_tokens(
            join_tokens.with_token(tokens, used_token, now), expect=revision, budget=_DCS_TIMEOUT
        )
        if not isinstance(outcome, Applied):
            raise RequestRefused("another host joins at this moment", hint="Try again.")

    def _add_to_etcd_hosts(self, path: str, address: str, layout: Layout) -> None:
        """Adds the new host's etcd to this member's file, so that a restarted agent does not depend on one etcd."""
        # An agent that runs with another file than the one that the setup wrote is left alone.
        if path == layout.configuration:
            with suppress(PgctlError):
                change_file(layout, lambda text: configuration.with_store_host(text, address, layout))


def _require_unused_name(cluster: Cluster, name: str) -> None:
    """Raises RequestRefused if a running member has this name, or a member of the paired cluster at the other site."""
    if cluster.member(name) is not None:
        raise RequestRefused(
            f"the cluster has a member {name} that runs",
            hint="Give this host another name: --name NAME. If it was this host itself, try again in half a minute.",
        )
    pair = cluster.settings.pair
    # PostgreSQL ignores case in the names of synchronous standbys, and would take one member for the other.
    if pair is not None and name.lower() in map(str.lower, pair.members):
        raise RequestRefused(f"{pair.partner} has a member {name}", hint="Give this host another name: --name.")


def _parameters_to_check(cluster_section: Mapping[str, object], config_text: str) -> dict[str, object]:
    """Returns the server parameters that a joining host checks: log_directory, and those that reserve memory.

    They come from the cluster's section `postgresql` and from this member's file. Others are left out, because they may hold
    secrets.
    """
    parameters = {
        **json_values.fields(cluster_section.get("parameters")),
        **json_values.fields(configuration.section(config_text, "postgresql").get("parameters")),
    }
    # With one byte of memory, every parameter that reserves memory is too large.
    memory_names = [parameter.name for parameter in memory_limits.too_large(parameters, memory=1)]
    checked_names = {"log_directory", *memory_names}
    return {name: value for name, value in parameters.items() if name in checked_names}


def _read_own_files(config: Configuration, *, witness: bool) -> tuple[str, str]:
    """Returns the CA's key and the text of this member's configuration.

    Raises RequestRefused if this member has no CA, or if a witness asks to join a cluster without its own etcd.
    """
    layout = layout_of(config)
    ca_key = host.text_of(layout.ca_key) if config.rest.certfile and config.rest.cafile else None
    if ca_key is None:
        raise RequestRefused(
            f"{config.agent.name} lets no host join",
            detail="it has no CA; only a cluster that `pgctl setup` made has one",
        )
    config_text = host.text_of(config.source) or ""
    if witness and not configuration.has_own_etcd(config_text, layout):
        raise RequestRefused(
            "this cluster has no use for a witness",
            detail=f"its DCS is {config.store.kind}, which runs elsewhere and has its own quorum",
        )
    return ca_key, config_text


def change_file(layout: Layout, change: Callable[[str], str]) -> None:
    """Applies `change` to the text of this host's pgctl.yaml, under the lock of its files. Raises PgctlError."""
    host.Worker(layout).run([File(layout.configuration, "", edit=change)])


def update_etcd_hosts(config: Configuration, voters: Sequence[EtcdStatus]) -> None:
    """Sets `etcd3.hosts` in this member's file to the voting members of etcd, provided that all of them answer."""
    layout = layout_of(config)
    hosts = tuple(voter.url.partition("://")[2] for voter in voters)
    if config.source != layout.configuration or not voters or any(voter.problem for voter in voters):
        return
    with suppress(PgctlError):
        write_etcd_hosts(layout, hosts)


def write_etcd_hosts(layout: Layout, hosts: tuple[str, ...]) -> bool:
    """Sets `etcd3.hosts` in this host's file if it names other ones, and returns whether it did. Raises PgctlError."""
    differs = set(configuration.store_hosts(host.required_text(layout.configuration))) != set(hosts)
    if differs:
        change_file(layout, lambda text: configuration.with_store_hosts(text, hosts))
    return differs


def layout_of(config: Configuration) -> Layout:
    """Returns the paths of pgctl's files for the member with this configuration. They are beside its CA's certificate."""
    return Layout(str(Path(config.rest.cafile).parent))


def _describe_clock_skew(name: str, skew: float) -> str:
    direction = "ahead of" if skew > 0 else "behind"
    return (
        f"the clock of {name} is {show_duration(Seconds(abs(skew)))} {direction} that of the cluster: set the one that is "
        "wrong, for example by `timedatectl set-ntp true`, and try again"
    )


def new_token(store: ClusterStore, certificate: str, secret: str, now: Wall) -> str:
    """Stores a new token in the DCS, and returns its text. `certificate` is that of the CA. Raises PgctlError.

    The text has the fingerprint of the CA, by which the joining host recognizes the cluster, and the `secret`.
    """
    token = JoinToken(ca.digest(secret), Wall(now + join_tokens.LIFETIME))
    for _ in range(_TOKEN_ATTEMPTS):
        tokens, revision = store.read_tokens(budget=_DCS_TIMEOUT)
        outcome = store.write_tokens(join_tokens.with_token(tokens, token, now), expect=revision, budget=_DCS_TIMEOUT)
        if isinstance(outcome, Applied):
            return join_tokens.write_token(ca.fingerprint(certificate), secret)
    raise RequestRefused("another token was made at this moment", hint="Try again.")
