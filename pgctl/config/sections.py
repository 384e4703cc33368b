"""Defines the typed sections of the configuration, for the agent and the command line.

Most fields have the name and the default of their key in the file, which `sample.yaml` explains. `repr` omits secrets.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from pgctl.model.members.member import Tags, empty_mapping
from pgctl.model.values import addresses

CLIENT_TIMEOUT_S = 10
"""The default of both timeouts of the REST API."""


class Credentials(NamedTuple):
    """The login of an account of the REST API, or of a database role. A role also has libpq `options`, such as sslmode."""

    username: str = ""
    password: str = ""
    options: Mapping[str, str] = {}
    previous_password: str = ""
    """This password is accepted too, so that a password can be changed on one host after the other."""

    def __repr__(self) -> str:
        return f"Credentials({self.username})"


class LogSection(NamedTuple):
    """How and where the agent logs; `type` is `plain` or `json`."""

    type: str = "plain"
    level: str = "INFO"
    format: str | tuple[object, ...] = ""
    dateformat: str = ""
    traceback_level: str = "ERROR"
    static_fields: Mapping[str, str] = {}
    dir: str = ""
    mode: int | None = None
    file_num: int = 4
    file_size: int = 25_000_000
    loggers: Mapping[str, str] = {}
    deduplicate_heartbeat_logs: bool = False


@dataclass(frozen=True, slots=True)
class RestSection:
    """The agent's REST listener. `connect_address` is host:port where other members reach it."""

    listen_host: str = ""
    listen_port: int = 8008
    connect_address: str = ""
    administrator: Credentials = Credentials()
    """This account may change anything. Members log in to each other with it."""
    operator: Credentials = Credentials()
    """This account may send requests such as a switchover, but may not change settings."""
    reader: Credentials = Credentials()
    """This account may only read. If it is not configured, reading needs no login."""
    certfile: str = ""
    keyfile: str = ""
    keyfile_password: str = field(default="", repr=False)
    cafile: str = ""
    ciphers: str = ""
    verify_client: str = "none"
    allowlist: tuple[str, ...] = ()
    allowlist_include_members: bool = False
    http_extra_headers: Mapping[str, str] = field(default_factory=dict)
    https_extra_headers: Mapping[str, str] = field(default_factory=dict)
    request_queue_size: int = 5
    handshake_timeout: float = CLIENT_TIMEOUT_S
    """Seconds that a client has for the TLS handshake."""
    request_timeout: float = CLIENT_TIMEOUT_S
    """Seconds that a client has for a whole request, and again to take its reply."""
    server_tokens: str = "Original"

    @property
    def url(self) -> str:
        """The advertised `api_url`."""
        return f"{'https' if self.certfile else 'http'}://{self.connect_address}/patroni"

    @property
    def asks_for_certificate(self) -> bool:
        """Whether a request that changes something needs a client certificate."""
        return bool(self.certfile) and self.verify_client.lower() in ("required", "optional")

    @property
    def knows_requesters(self) -> bool:
        """Whether a request that changes something must identify its sender, by a password or a certificate."""
        return self.asks_for_certificate or bool(self.administrator.username)

    @property
    def warning(self) -> str | None:
        """The warning for an API without access control; None if there is some."""
        is_restricted = self.knows_requesters or self.allowlist or self.allowlist_include_members
        if is_restricted or self.listen_host in ("127.0.0.1", "::1", "localhost"):
            return None
        address = addresses.join(self.listen_host or "*", self.listen_port)
        return f"every host that reaches its REST API ({address}) may change the cluster: set restapi.authentication"


class CtlSection(NamedTuple):
    """How this program calls members' REST APIs. Defaults from `restapi` are filled in."""

    username: str = ""
    password: str = ""
    previous_password: str = ""
    """The password for members that do not know the new one yet."""
    insecure: bool = False
    cacert: str = ""
    cacert_of_clients: bool = False
    """Whether `cacert` was taken from `restapi.cafile`.

    That CA may have signed only the certificates of clients, so it alone does not make members verify each other.
    """
    certfile: str = ""
    keyfile: str = ""
    keyfile_password: str = ""
    verify: str = ""
    """With `ca` only the issuer of a member's certificate is verified, and with `full` its host name too.

    If it is empty, the command line verifies host names, and agents do not.
    """
    agents: tuple[str, ...] = ()
    """The URLs of the agents through which the DCS is read.

    This field and the next two come from an access file, with which the command line reaches a cluster from another host.
    """
    token: str = ""
    cacert_text: str = ""
    """The CA's certificate itself, in PEM."""
    exclude_clusters: tuple[str, ...] = ()
    """The patterns of the clusters that `--all` and `--match` leave out."""

    @property
    def members_verify(self) -> bool:
        """Whether members verify each other's certificates."""
        return bool(self.certfile or self.verify or (self.cacert and not self.cacert_of_clients))

    def __repr__(self) -> str:
        return f"CtlSection({self.username})"


class StoreSection(NamedTuple):
    """The kind of DCS, and its options as configured."""

    kind: str
    options: Mapping[str, object] = {}
    namespace: str = "service"
    scope: str = ""
    member: str = ""
    """The member in whose name the DCS is used. No configuration sets it: only the running agent does, for its own client.
    """

    def __repr__(self) -> str:
        return f"StoreSection({self.kind})"


@dataclass(frozen=True, slots=True)
class PostgresSection:
    """The local PostgreSQL server."""

    data_dir: str
    listen_hosts: tuple[str, ...] = ("localhost",)
    port: int = 5432
    connect_address: str = ""
    proxy_address: str = ""
    config_dir: str = ""
    bin_dir: str = ""
    bin_names: Mapping[str, str] = field(default_factory=dict)
    database: str = "postgres"
    pgpass: str = ""
    superuser: Credentials = Credentials()
    replication: Credentials = Credentials()
    rewind: Credentials = Credentials()
    pooler: Credentials = Credentials()
    local: Mapping[str, object] = field(default_factory=empty_mapping, repr=False)
    """The whole section as written. Keys such as `parameters` are read from it, and merged with the cluster's settings."""


class BootstrapSection(NamedTuple):
    """How to create a new cluster. A member without this section never does."""

    dcs: Mapping[str, object] = {}
    """The dynamic settings with which the cluster starts."""
    method: str = "initdb"
    methods: Mapping[str, Mapping[str, object]] = {}
    """The custom methods, by their names. `method` is one of them, or `initdb`."""
    initdb: tuple[object, ...] = ()
    pg_hba: tuple[str, ...] = ()
    post_bootstrap: str = ""


class WatchdogSection(NamedTuple):
    """The watchdog device, which resets this host when the agent hangs while it is the leader."""

    mode: str = "automatic"
    device: str = "/dev/watchdog"
    driver: str = "default"
    safety_margin: int | None = None
    """The seconds by which the watchdog's timeout is shorter than the TTL. -1 means half the TTL, and None the default."""


class AgentSection(NamedTuple):
    """This member's identity. `run_dir` holds the fence's deadline, and is never inside the data directory."""

    name: str
    scope: str
    run_dir: str = ""
    tags: Tags = Tags()
    site: str | None = None


class Configuration(NamedTuple):
    """The whole configuration of this host. `source` names the file, directory or variables it came from."""

    agent: AgentSection
    store: StoreSection
    rest: RestSection
    ctl: CtlSection
    postgres: PostgresSection
    bootstrap: BootstrapSection | None = None
    watchdog: WatchdogSection = WatchdogSection()
    log: LogSection = LogSection()
    source: str = ""
    warnings: tuple[str, ...] = ()
    """One sentence for each value that is not used as written."""
    secrets: Mapping[str, str] = {}
    """The passwords and tokens by their key paths, such as `etcd3.password`. Those of database roles are not included."""
    secret_files: Mapping[str, str] = {}
    """The files from which secrets were read, by their key paths, such as `etcd3.password_file`."""
    unit: str = ""
    """The systemd service whose main process this is, if any."""

    def __repr__(self) -> str:
        return f"Configuration({self.source})"


class CtlConfiguration(NamedTuple):
    """What the command line needs of the same file; parts may be missing."""

    scope: str = ""
    store: StoreSection | None = None
    ctl: CtlSection = CtlSection()
    source: str = ""
    api_url: str = ""
    """The API of this host's agent, if the file is an agent's. It is asked when the DCS does not answer."""
    superuser: tuple[str, str] = ("", "")
    """The name and password with which that agent logs in to PostgreSQL."""
    superuser_certificate: tuple[str, str] = ("", "")
    """The files of the client certificate and the key for that login."""
    superuser_problem: str = ""
    """Why the file with the password of that login was not read. Most commands do not need it."""

    @property
    def is_relayed(self) -> bool:
        """Whether the DCS is read through the agents, as with an access file."""
        return self.store is None and bool(self.ctl.agents)

    def __repr__(self) -> str:
        return f"CtlConfiguration({self.source})"
