"""The keys of the local file: place, shape, environment variable, and how two documents merge.

`sample.yaml` explains them. The keys of `postgresql` are in `model.postgresql_section`, because the checks of the cluster's
settings need them too.
"""

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from pgctl.model.settings import postgresql_section
from pgctl.model.values import merge

DCS_SECTIONS = ("consul", "etcd", "etcd3", "exhibitor", "kubernetes", "raft", "zookeeper", "sqlite")
"""Sections that name a DCS; of several the first one counts."""
ADDRESS_OPTIONS = frozenset({"host", "hosts", "url", "proxy", "srv", "discovery_srv", "srv_domain"})
"""Options that each give a DCS's address."""

ROLE_OPTIONS = (
    "sslmode",
    "sslcert",
    "sslkey",
    "sslpassword",
    "sslrootcert",
    "sslcrl",
    "sslcrldir",
    "gssencmode",
    "channel_binding",
    "sslnegotiation",
)
BINARIES = ("pg_ctl", "initdb", "pg_controldata", "pg_basebackup", "postgres", "pg_isready", "pg_rewind")
ROLES = ("superuser", "replication", "rewind", "pooler")


class ConfigKey(NamedTuple):
    """`key_path` is dotted. `variable` is the environment variable without its prefix, or empty."""

    key_path: str
    shape: str
    variable: str = ""
    ignored: str = ""
    """Why the key is accepted but has no effect."""


def _keys(section: str, variables: str | None = None, **names: str) -> list[ConfigKey]:
    """Lists a section's keys by shape. `variables` is the variables' prefix: by default the section's name, "" for none."""
    prefix = f"{section}_".replace(".", "_").upper() if variables is None else variables
    return [
        ConfigKey(f"{section}.{name}", shape, f"{prefix}{name.upper()}" if prefix else "")
        for shape, listed in names.items()
        for name in listed.split()
    ]


_ACCOUNT = {"text": "username", "secret": "password previous_password"}
_ETCD = {
    "text": "host port url proxy srv srv_suffix discovery_srv srv_domain protocol username cacert cert key",
    "list": "hosts",
    "boolean": "use_proxies",
    "secret": "password",
}
_SERVER_VARIABLES = ("listen", "connect_address", "proxy_address", "data_dir", "config_dir", "bin_dir", "pgpass")

TABLE: tuple[ConfigKey, ...] = (
    *(ConfigKey(name, "text", name.upper()) for name in ("scope", "namespace", "name", "site")),
    ConfigKey("thread_pool_size", "number", "THREAD_POOL_SIZE", "pgctl has no such thread pool"),
    ConfigKey("thread_stack_size", "text", "THREAD_STACK_SIZE", "stack size of threads"),
    *_keys(
        "log",
        text="type level traceback_level dateformat dir",
        any="format mode",
        mapping="static_fields loggers",
        number="file_num file_size",
        boolean="deduplicate_heartbeat_logs",
    ),
    ConfigKey("log.max_queue_size", "number", "LOG_MAX_QUEUE_SIZE", "pgctl has no such queue"),
    *_keys(
        "restapi",
        text="listen connect_address certfile keyfile cafile ciphers verify_client server_tokens",
        secret="keyfile_password",
        list="allowlist",
        boolean="allowlist_include_members",
        mapping="http_extra_headers https_extra_headers",
        number="request_queue_size",
    ),
    *_keys("restapi.authentication", "RESTAPI_", **_ACCOUNT),
    *_keys("restapi.operator", **_ACCOUNT),
    *_keys("restapi.reader", **_ACCOUNT),
    ConfigKey("restapi.thread_pool_size", "number", ignored="pgctl has no such thread pool"),
    *_keys("ctl", boolean="insecure", text="cacert verify certfile keyfile", secret="keyfile_password"),
    *_keys("ctl", list="exclude_clusters"),
    *_keys("ctl.authentication", "CTL_", **_ACCOUNT),
    *_keys("etcd", **_ETCD),
    *_keys("etcd3", **_ETCD),
    *_keys(
        "consul",
        text="host url port scheme cacert cert key dc consistency service_check_interval service_check_tls_server_name",
        list="checks service_tags",
        boolean="verify register_service",
        secret="token",
    ),
    *_keys(
        "zookeeper",
        text="cacert cert key",
        list="hosts",
        boolean="use_ssl verify",
        secret="key_password",
        mapping="set_acls auth_data sasl_options exhibitor",
    ),
    *_keys("exhibitor", text="poll_interval port", list="hosts"),
    *_keys(
        "kubernetes",
        text="namespace scope_label role_label leader_label_value follower_label_value context pod_ip"
        " cacert standby_leader_label_value tmp_role_label kubeconfig",
        list="ports retriable_http_codes",
        boolean="use_endpoints use_leases bypass_api_service",
        mapping="labels bootstrap_labels",
    ),
    *_keys("sqlite", text="path"),
    *(
        ConfigKey(
            f"postgresql.{key.name}", key.shape, f"POSTGRESQL_{key.name.upper()}" if key.name in _SERVER_VARIABLES else ""
        )
        for key in postgresql_section.TABLE
        if key.name not in ("bin_name", "authentication")
    ),
    *_keys("postgresql.bin_name", "POSTGRESQL_BIN_", text=" ".join(BINARIES)),
    *(
        key
        for role in ROLES
        for key in _keys(
            f"postgresql.authentication.{role}",
            f"{role}_".upper(),
            text=" ".join(("username", *(option for option in ROLE_OPTIONS if option != "sslpassword"))),
            secret="password previous_password sslpassword",
        )
    ),
    *_keys("bootstrap", "", mapping="dcs", text="method post_bootstrap post_init", options="initdb", list="pg_hba"),
    ConfigKey("bootstrap.users", "mapping", ignored="create users in post_bootstrap instead"),
    *_keys("watchdog", "", text="mode device driver", any="safety_margin"),
    ConfigKey("tags", "mapping"),
    *_keys("citus", number="group", text="database"),
    *_keys("pgctl", text="run_dir"),
)
OLDER_VARIABLES = {"LOGLEVEL": "log.level", "LOGFORMAT": "log.format", "LOG_DATEFMT": "log.dateformat"}

_FILES = frozenset({
    "cacert", "cert", "key", "cafile", "certfile", "keyfile", "sslcert", "sslkey", "sslrootcert", "sslcrl", "sslcrldir",
    "path", "kubeconfig", "dir", "bin_dir", "data_dir", "config_dir", "run_dir",
})  # fmt: skip
PATH_KEYS = frozenset({"postgresql.pgpass", *(key.key_path for key in TABLE if key.key_path.rpartition(".")[2] in _FILES)})
"""The places whose value is a path."""


def named_files(section: object) -> Iterator[str]:
    """Yields the paths of the files and directories that a section names, at any depth."""
    for key, value in section.items() if isinstance(section, Mapping) else ():
        if key in _FILES and value and isinstance(value, str):
            yield from filter(None, value.split(":")) if key == "kubeconfig" else (value,)
        else:
            yield from named_files(value)


def merge_documents(below: Mapping[str, Any], above: Mapping[str, Any]) -> dict[str, Any]:
    """Mappings merge, lists and scalars replace, null deletes. A DCS's address replaces all its address options."""
    kept = dict(below)
    for name in DCS_SECTIONS:
        options = below.get(name)
        given = above.get(name)
        if isinstance(options, Mapping) and isinstance(given, Mapping) and not ADDRESS_OPTIONS.isdisjoint(given):
            kept[name] = {key: value for key, value in options.items() if key not in ADDRESS_OPTIONS}
    return merge.merge_patch(kept, above)[0]
