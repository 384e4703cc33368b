"""Lists the keys of the local configuration file with their types and variables, and merges two documents.

`sample.yaml` explains the keys. Those of `postgresql` come from `model.settings.postgresql_section`, because the checks of
the cluster's settings need them too.
"""

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from pgctl.model.settings import postgresql_section
from pgctl.model.values import merge

DCS_SECTIONS = ("consul", "etcd", "etcd3", "exhibitor", "kubernetes", "raft", "zookeeper", "sqlite")
"""The sections that configure a DCS. If a document has several, the first one in this order is used."""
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
"""The connection options of libpq that a database role may have."""
BINARIES = ("pg_ctl", "initdb", "pg_controldata", "pg_basebackup", "postgres", "pg_isready", "pg_rewind")
ROLES = ("superuser", "replication", "rewind", "pooler")
FILE_SUFFIX = "_file"
"""Each secret has a second key with this suffix, such as `password_file`, which names a file that contains the secret."""
_NO_VARIABLES = ""
"""The `variable_prefix` of keys that no environment variable sets."""


class ConfigKey(NamedTuple):
    """One key of the configuration file."""

    key_path: str
    """The names that lead to the key, with dots, such as `restapi.listen`."""
    shape: str
    """The type of its value, such as `text`, `secret`, `number`, `boolean`, `list`, `mapping` or `any`."""
    variable: str = ""
    """The environment variable that sets it, without the prefix PGCTL_ or PATRONI_. It is empty if there is none."""
    ignored: str = ""
    """Why the key is accepted but has no effect. It is empty for a key that has one."""


def _keys(section: str, variable_prefix: str | None = None, **names_by_shape: str) -> list[ConfigKey]:
    """Returns keys of a section. Each keyword is a shape, and lists the names of that shape: `text="host port"`.

    By default a key's variable begins with the section's name. `variable_prefix` gives another beginning, or is
    `_NO_VARIABLES`. Each secret is followed by the key of its file, which has the shape `secret_file`.
    """
    if variable_prefix is None:
        variable_prefix = f"{section}_".replace(".", "_").upper()
    keys = []
    for shape, names in names_by_shape.items():
        for name in names.split():
            variable = f"{variable_prefix}{name.upper()}" if variable_prefix else ""
            keys.append(ConfigKey(f"{section}.{name}", shape, variable))
            if shape == "secret":
                file_variable = variable and variable + FILE_SUFFIX.upper()
                keys.append(ConfigKey(f"{section}.{name}{FILE_SUFFIX}", "secret_file", file_variable))
    return keys


def _postgresql_keys() -> Iterator[ConfigKey]:
    """Yields the keys of the section `postgresql`, including those of its binaries and its roles."""
    for key in postgresql_section.TABLE:
        if key.name not in ("bin_name", "authentication"):  # these two are sections, whose keys follow below
            variable = f"POSTGRESQL_{key.name.upper()}" if key.name in _POSTGRESQL_KEYS_WITH_VARIABLE else ""
            yield ConfigKey(f"postgresql.{key.name}", key.shape, variable)
    yield from _keys("postgresql.bin_name", "POSTGRESQL_BIN_", text=" ".join(BINARIES))
    public_options = [option for option in ROLE_OPTIONS if option != "sslpassword"]
    for role in ROLES:
        yield from _keys(
            f"postgresql.authentication.{role}",
            f"{role}_".upper(),
            text=" ".join(("username", *public_options)),
            secret="password previous_password sslpassword",
        )


# The keys that several sections have in common, as arguments for `_keys`.
_ACCOUNT = {"text": "username", "secret": "password previous_password"}
_ETCD = {
    "text": "host port url proxy srv srv_suffix discovery_srv srv_domain protocol username cacert cert key",
    "list": "hosts",
    "boolean": "use_proxies",
    "secret": "password",
}
_POSTGRESQL_KEYS_WITH_VARIABLE = (
    "listen",
    "connect_address",
    "proxy_address",
    "data_dir",
    "config_dir",
    "bin_dir",
    "pgpass",
)

TABLE: tuple[ConfigKey, ...] = (
    *(ConfigKey(name, "text", name.upper()) for name in ("scope", "namespace", "name", "site")),
    ConfigKey("thread_pool_size", "number", "THREAD_POOL_SIZE", ignored="pgctl has no such thread pool"),
    ConfigKey("thread_stack_size", "text", "THREAD_STACK_SIZE", ignored="stack size of threads"),
    *_keys(
        "log",
        text="type level traceback_level dateformat dir",
        any="format mode",
        mapping="static_fields loggers",
        number="file_num file_size",
        boolean="deduplicate_heartbeat_logs",
    ),
    ConfigKey("log.max_queue_size", "number", "LOG_MAX_QUEUE_SIZE", ignored="pgctl has no such queue"),
    *_keys(
        "restapi",
        text="listen connect_address certfile keyfile cafile ciphers verify_client server_tokens",
        secret="keyfile_password",
        list="allowlist",
        boolean="allowlist_include_members",
        mapping="http_extra_headers https_extra_headers",
        number="request_queue_size handshake_timeout request_timeout",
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
    *_postgresql_keys(),
    *_keys(
        "bootstrap", _NO_VARIABLES, mapping="dcs", text="method post_bootstrap post_init", options="initdb", list="pg_hba"
    ),
    ConfigKey("bootstrap.users", "mapping", ignored="create users in post_bootstrap instead"),
    *_keys("watchdog", _NO_VARIABLES, text="mode device driver", any="safety_margin"),
    ConfigKey("tags", "mapping"),
    *_keys("citus", number="group", text="database"),
    *_keys("pgctl", text="run_dir"),
)
OLDER_VARIABLES = {"LOGLEVEL": "log.level", "LOGFORMAT": "log.format", "LOG_DATEFMT": "log.dateformat"}
"""The older names of variables, each with the key path that it sets."""
SECRET_FILE_KEYS = tuple(key.key_path for key in TABLE if key.shape == "secret_file")
"""The key paths that name the file of a secret."""

_PATH_NAMES = frozenset({
    "cacert", "cert", "key", "cafile", "certfile", "keyfile", "sslcert", "sslkey", "sslrootcert", "sslcrl", "sslcrldir",
    "path", "kubeconfig", "dir", "bin_dir", "data_dir", "config_dir", "run_dir",
    *(key_path.rpartition(".")[2] for key_path in SECRET_FILE_KEYS),
})  # fmt: skip
PATH_KEYS = frozenset(
    {"postgresql.pgpass", *(key.key_path for key in TABLE if key.key_path.rpartition(".")[2] in _PATH_NAMES)}
)
"""The key paths whose value is the path of a file or a directory."""


def named_files(section: object) -> Iterator[str]:
    """Yields the paths of the files and directories that a section names, at any depth."""
    if not isinstance(section, Mapping):
        return
    for key, value in section.items():
        is_path = key in _PATH_NAMES and value and isinstance(value, str)
        if not is_path:
            yield from named_files(value)
        elif key == "kubeconfig":  # a list with colons, like KUBECONFIG
            yield from filter(None, value.split(":"))
        else:
            yield value


def merge_documents(base: Mapping[str, Any], override: Mapping[str, Any]) -> dict[str, Any]:
    """Returns `base` with `override` applied: mappings merge, lists and scalars replace, and null deletes.

    If `override` gives a DCS's address in any form, it replaces all address options of that section in `base`.
    """
    reduced_base = dict(base)
    for name in DCS_SECTIONS:
        options = base.get(name)
        new_options = override.get(name)
        if isinstance(options, Mapping) and isinstance(new_options, Mapping) and not ADDRESS_OPTIONS.isdisjoint(new_options):
            reduced_base[name] = {key: value for key, value in options.items() if key not in ADDRESS_OPTIONS}
    merged, _ = merge.merge_patch(reduced_base, override)
    return merged
