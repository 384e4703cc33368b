"""Admits a host that presents a token: checks its request, and builds a member's answer.

The host gets a certificate for its own key. A server also gets the CA's key and this member's configuration with its
passwords, so that the next host can ask any member. A witness gets neither. A host without a valid token learns only why it
is refused.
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
from pgctl.model.stored.join_tokens import JoinToken
from pgctl.model.values import json_codec, json_values
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import PgctlError, RequestRefused
from pgctl.primitives.units import Seconds, Wall, show_duration
from pgctl.setup import ca, configuration, host
from pgctl.setup.facts import Needs
from pgctl.setup.steps import File

NO_ADDRESS = "address should be one of the host's own, such as 192.0.2.2"
"""With these words a member that knows no dry run refuses one, and leaves the token unused."""
_DCS_TIMEOUT = Seconds(5.0)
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
    """All its addresses."""
    other_cluster: bool = False
    """It begins a standby cluster, which has its own etcd."""


class Inquiry(NamedTuple):
    """What a host sends to learn its needs. `certificate` is the request for which an interrupted run has used the token."""

    secret: str
    witness: bool = False
    certificate: str = ""


class Answer(NamedTuple):
    """The contents of the files that a joining host gets."""

    certificate: str
    authority: str
    authority_key: str
    """The CA's key; empty for a witness. The names of these fields are those of the JSON answer."""
    configuration: str


def needs_in(text: str, layout: Layout) -> Needs:
    """Returns what a host with this configuration needs, as far as the file shows it."""
    server = configuration.section(text, "postgresql")
    return Needs(
        data_dir=str(server.get("data_dir") or ""),
        port=configuration.server_port(server),
        bin_dir=str(server.get("bin_dir") or ""),
        etcd=configuration.has_own_etcd(text, layout),
    )


def read_needs(body: Mapping[str, object]) -> Needs | None:
    """Reads a member's answer to a dry run; None if the body is not one."""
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
    with suppress(ValueError):
        texts["address"] = str(ipaddress.ip_address(texts["address"]))
        also = tuple(str(ipaddress.ip_address(each)) for each in json_values.texts(body.get("also")))
        if (why := ca.name_error(texts["name"])) is None:
            time, witness = json_values.seconds(body.get("time")) or 0.0, json_values.flag(body.get("witness"))
            other_cluster = json_values.flag(body.get("other_cluster"))
            return Request(**texts, time=time, witness=witness, also=also, other_cluster=other_cluster)
        raise RequestRefused(why)
    raise RequestRefused(NO_ADDRESS)


class Admission:
    """Used by one thread."""

    def __init__(self, store: ClusterStore, clock: Clock) -> None:
        self._store = store
        self._clock = clock

    def admit(self, request: Request, own: Configuration) -> Answer:
        """`own` is the configuration of this member. Raises RequestRefused; StoreUnreachable and OutcomeUnknown too."""
        layout = layout_of(own)
        key, text = _read_own_files(own, witness=request.witness)
        self._use_token(request)
        if not request.other_cluster:
            self._name_in_own_file(own.source, request.address, layout)
        ca_certificate = host.required_text(layout.ca_certificate)
        certificate = ca.sign(
            request.certificate,
            ca_certificate,
            key,
            name=request.name,
            address=request.address,
            now=self._clock.wall(),
            witness=request.witness,
            also=request.also,
        )
        if request.witness:
            key = ""
            text = configuration.witness_file(text, request.name)
        return Answer(certificate, ca_certificate, key, text)

    def tell_needs(
        self, inquiry: Inquiry, own: Configuration, read_etcd: Callable[[], Sequence[EtcdStatus]]
    ) -> dict[str, object]:
        """Says what a host needs to join, so that it can check itself first. The token must be valid, and is not used up.

        Raises as `admit` does.
        """
        _, text = _read_own_files(own, witness=inquiry.witness)
        secret = ca.digest(inquiry.secret)
        mark = ca.digest(inquiry.certificate)
        tokens, _ = self._store.read_tokens(budget=_DCS_TIMEOUT)
        if why := join_tokens.refusal(
            next((each for each in tokens if each.secret == secret), None), mark, self._clock.wall()
        ):
            raise RequestRefused(why)
        cluster = self._store.read(budget=_DCS_TIMEOUT, event_history=False)
        needs = needs_in(text, layout_of(own))
        proxy = cluster.settings.proxy
        parameters = {
            **json_values.fields(cluster.settings.postgresql.get("parameters")),
            **json_values.fields(configuration.section(text, "postgresql").get("parameters")),
        }
        # Other parameters may hold secrets.
        checked = {"log_directory", *(each.name for each in memory_limits.too_large(parameters, memory=1))}
        return {
            "data_dir": needs.data_dir,
            "port": needs.port,
            "bin_dir": needs.bin_dir,
            "major": json_values.number((host.text_of(f"{needs.data_dir}/PG_VERSION") or "").strip()),
            "parameters": {name: value for name, value in parameters.items() if name in checked},
            "identifier": cluster.known_identifier,
            "backups": bool(cluster.settings.postgresql.get("backup_repository")),
            "etcd": needs.etcd,
            "etcd_members": [{"name": each.name, "version": each.version} for each in (read_etcd() if needs.etcd else ())],
            "proxy": {"virtual_address": proxy.virtual_address, "pooler": proxy.pooler} if proxy and proxy.hosts else None,
        }

    def _use_token(self, request: Request) -> None:
        """Marks the token as used. If two hosts present it at the same time, only one succeeds."""
        now = self._clock.wall()
        mark = ca.digest(request.certificate)
        tokens, revision = self._store.read_tokens(budget=_DCS_TIMEOUT)
        secret = ca.digest(request.secret)
        token = next((each for each in tokens if each.secret == secret), None)
        if why := join_tokens.refusal(token, mark, now):
            raise RequestRefused(why)
        if abs(apart := request.time - now) > _MAX_CLOCK_SKEW:
            raise RequestRefused(_describe_clock_skew(request.name, apart))
        cluster = self._store.read(budget=_DCS_TIMEOUT, event_history=False)
        if token is None or token.used_by:
            return
        if cluster.member(request.name) is not None:
            raise RequestRefused(
                f"the cluster has a member {request.name} that runs",
                hint="Give this host another name: --name NAME. If it was this host itself, try again in half a minute.",
            )
        pair = cluster.settings.pair
        if pair is not None and request.name.lower() in map(str.lower, pair.members):
            # PostgreSQL would take one for the other as a synchronous standby.
            raise RequestRefused(f"{pair.partner} has a member {request.name}", hint="Give this host another name: --name.")
        used = JoinToken(token.secret, token.expires, request.name, mark)
        written = self._store.write_tokens(join_tokens.replaced(tokens, used, now), expect=revision, budget=_DCS_TIMEOUT)
        if not isinstance(written, Applied):
            raise RequestRefused("another host joins at this moment", hint="Try again.")

    def _name_in_own_file(self, path: str, address: str, layout: Layout) -> None:
        """Adds the new host's etcd to this member's file, so that a restarted agent does not depend on one etcd."""
        if path == layout.configuration:
            with suppress(PgctlError):
                change_file(layout, lambda text: configuration.with_store_host(text, address, layout))


def _read_own_files(own: Configuration, *, witness: bool) -> tuple[str, str]:
    """Returns the CA's key and this member's configuration. Raises RequestRefused if no such host can join."""
    layout = layout_of(own)
    key = host.text_of(layout.ca_key) if own.rest.certfile and own.rest.cafile else None
    if key is None:
        raise RequestRefused(
            f"{own.agent.name} lets no host join",
            detail="it has no CA; only a cluster that `pgctl setup` made has one",
        )
    text = host.text_of(own.source) or ""
    if witness and not configuration.has_own_etcd(text, layout):
        raise RequestRefused(
            "this cluster has no use for a witness",
            detail=f"its DCS is {own.store.kind}, which runs elsewhere and has its own quorum",
        )
    return key, text


def change_file(layout: Layout, change: Callable[[str], str]) -> None:
    """Changes this host's configuration, and loses no change of another thread. Raises PgctlError."""
    with host.locked(layout):
        text = host.required_text(layout.configuration)
        if (changed := change(text)) != text:
            host.Worker(layout).run([File(layout.configuration, changed)])


def update_etcd_hosts(own: Configuration, voters: Sequence[EtcdStatus]) -> None:
    """Makes `etcd3.hosts` in this member's file follow the hosts that join and leave, once all of them answer."""
    layout = layout_of(own)
    hosts = tuple(voter.url.partition("://")[2] for voter in voters)
    if own.source != layout.configuration or not voters or any(voter.problem for voter in voters):
        return
    with suppress(PgctlError):
        write_etcd_hosts(layout, hosts)


def write_etcd_hosts(layout: Layout, hosts: tuple[str, ...]) -> None:
    """Sets `etcd3.hosts` in this host's file, unless it names the same ones. Raises PgctlError."""
    if set(configuration.store_hosts(host.required_text(layout.configuration))) != set(hosts):
        change_file(layout, lambda text: configuration.with_store_hosts(text, hosts))


def layout_of(own: Configuration) -> Layout:
    """The layout of the member with this configuration."""
    return Layout(str(Path(own.rest.cafile).parent))


def _describe_clock_skew(name: str, apart: float) -> str:
    way = "ahead of" if apart > 0 else "behind"
    return (
        f"the clock of {name} is {show_duration(Seconds(abs(apart)))} {way} that of the cluster: set the one that is "
        "wrong, for example by `timedatectl set-ntp true`, and try again"
    )


def new_token(store: ClusterStore, certificate: str, secret: str, now: Wall) -> str:
    """A token for the cluster whose CA has this `certificate`. Raises PgctlError where it cannot be stored."""
    tokens, revision = store.read_tokens(budget=_DCS_TIMEOUT)
    fresh = JoinToken(ca.digest(secret), Wall(now + join_tokens.LIFETIME))
    written = store.write_tokens(join_tokens.replaced(tokens, fresh, now), expect=revision, budget=_DCS_TIMEOUT)
    if not isinstance(written, Applied):
        raise RequestRefused("another token was made at this moment", hint="Try again.")
    return join_tokens.write_token(ca.fingerprint(certificate), secret)
