"""The reference of the agent's file, from the table of its keys, the code that reads them, and the sample."""

import re
from collections.abc import Iterator
from importlib import resources
from itertools import groupby

from pgctl.config import build, table
from pgctl.config.reader import Reader
from pgctl.config.table import ConfigKey
from pgctl.model.settings.settings_table import Settings
from pgctl.postgresql import pg_options
from tests.docs.rule_pages import GENERATED

HEAD = """# The agent's configuration file

`pgctl-agent FILE` reads one YAML file. If FILE is a directory, it reads all YAML files in it. The packages use
`/etc/pgctl/pgctl.yaml`.

**For a whole annotated file**, run `pgctl-agent --generate-sample-config`. `--validate-config` checks a file, and with
`--print` also shows it, without its secrets. After you have changed it, run `pgctl reload`. Values that all members share
belong in the [cluster-wide settings](settings.md) instead.

An environment variable overrides its key in the file, and also works with the prefix `PATRONI_`. Each password or token
can be [read from a file](../how-to/secrets.md#passwords-from-files).

A *default* applies if neither the file nor the cluster-wide section `postgresql` has the key. `pgctl setup` writes
[values of its own](setup.md#defaults-of-a-new-cluster).
"""
_NOT_IN_SAMPLE = {
    "postgresql.use_slots": "valid only in the cluster-wide settings; keep a replication slot for each standby",
    "postgresql.basebackup": "options for pg_basebackup, such as [`max-rate`](../how-to/members.md#throttle-a-clone)",
    "bootstrap.method": "[a command](interfaces.md#commands-that-the-agent-runs) that replaces initdb",
    "bootstrap.post_bootstrap": "a command to run once the first server accepts connections",
    "bootstrap.initdb": "options for initdb",
    "bootstrap.pg_hba": "lines to add to the first server's pg_hba.conf",
}

_OLDER = {
    "postgresql.create_replica_method",
    "postgresql.replication",
    "postgresql.superuser",
    "postgresql.pg_rewind",
    "postgresql.name",
    "bootstrap.post_init",
}
"""Older names and places of other keys."""
_SET_BY_COMMANDS = {"postgresql.backup_repository", "postgresql.backup_second_repository"}
_BY_ROLE = r"postgresql\.\w+_(primary|replica|standby_leader)"

_COMPUTED_DEFAULTS = {
    "log.dir": "standard error",
    "log.format": "time, level and message",
    "restapi.connect_address": "as `listen`",
    "restapi.allowlist": "all hosts",
    "ctl.authentication.username": "as in `restapi`",
    "ctl.verify": "[depends on the client](security.md#certificates)",
    "postgresql.connect_address": "as `listen`",
    "postgresql.config_dir": "the server's present one",
    "postgresql.bin_dir": "found in `PATH`",
    "postgresql.authentication.rewind.username": "the superuser",
    "postgresql.authentication.pooler.username": "the superuser",
    "bootstrap.dcs": "[those of a new cluster](settings.md#defaults)",
    "watchdog.safety_margin": "`5`, or `4` if `ttl` is below 10",
    "pgctl.run_dir": "[usually `/run/pgctl`](interfaces.md#files)",
}
"""Defaults that depend on other keys or on the host, so that no value in the code states them."""
_FIELD_NAMES = {
    "use_slots": "uses_slots",
    "remove_data_directory_on_rewind_failure": "replace_unrewound",
    "remove_data_directory_on_diverged_timelines": "replace_diverged",
}
"""The keys whose field in the code has another name."""
_REMARK_ON_DEFAULT = r"; (by default|on unless) .*"
"""The end of a comment in the sample that says what the page has a column for."""

_OF_ROLES = """\
`parameters`, `pg_hba`, `pg_ident` and `pg_hosts` also exist with the endings `_primary`, `_replica` and `_standby_leader`,
such as `pg_hba_replica`. These apply only while the member has that role.

A rewind or a new clone keeps the host's own `pg_hosts.conf`, and the certificates that it names. pgctl does not validate
that file, so read the server's log after a change: with an error in it, the server does not start again."""
_OF_LIBPQ = f"""\
Each role in `postgresql.authentication` also takes `password`, and `previous_password`, which the agent tries too. It also
takes these options of libpq: `{"`, `".join(table.ROLE_OPTIONS)}`.
All have variables such as `PGCTL_SUPERUSER_PASSWORD`."""
_OF_ACCOUNTS = """\
Each [account](security.md#accounts), also that in `ctl`, takes `password`, and `previous_password`, which stays valid while
it is set. Both have variables such as `PGCTL_RESTAPI_READER_PASSWORD`."""
_OF_THE_DCS = """\
One of these sections names [the DCS](dcs.md). Its variables have names such as `PGCTL_ETCD3_HOSTS`. The default port is 2379
for etcd, 8500 for Consul and 2181 for ZooKeeper, each without TLS. [Kubernetes](kubernetes.md#options) has more defaults."""
_OF_BINARIES = f"""\
The mapping `postgresql.bin_name` gives other names to these binaries, with variables such as `PGCTL_POSTGRESQL_BIN_INITDB`:
`{"`, `".join(table.BINARIES)}`."""


def meanings() -> dict[str, str]:
    """Dotted place → the comment that the sample has for it."""
    found, path = {}, []
    for line in resources.files("pgctl.config").joinpath("sample.yaml").read_text().splitlines():
        if match := re.fullmatch(r"( *)(?:# )?([a-z_0-9]+):(?: [^ #].*?)?(?:  # (.*))?", line):
            path[len(match[1]) // 2 :] = [match[2]]
            found[".".join(path)] = re.sub(_REMARK_ON_DEFAULT, "", match[3] or "")
    return found | _NOT_IN_SAMPLE


def default_of(key_path: str) -> str:
    """Returns what the agent uses for a key that its file lacks, as it reads an empty file. It is empty for no value."""
    reader = Reader({"bootstrap": {}})
    built = build.configuration(reader, source="", run_dir=lambda *_: "", home="~")
    if reader.has_problem_at(key_path):
        return "required"
    if key_path in _COMPUTED_DEFAULTS:
        return _COMPUTED_DEFAULTS[key_path]
    typed_sections = {
        "": (built.store,),
        "log": (built.log,),
        "restapi": (built.rest,),
        "ctl": (built.ctl,),
        "postgresql": (built.postgres, pg_options.merge({}, {}), Settings()),
        "bootstrap": (built.bootstrap,),
        "watchdog": (built.watchdog,),
        "tags": (built.agent.tags,),
    }
    parent, _, name = key_path.rpartition(".")
    values = (getattr(section, _FIELD_NAMES.get(name, name), None) for section in typed_sections.get(parent, ()))
    return next(filter(None, map(_shown, values)), "")


def _shown(value: object) -> str:
    if isinstance(value, bool):
        return f"`{value}`".lower()
    if isinstance(value, (int, float)):
        return f"`{value:.0f}`"
    if type(value) is tuple and value:
        return f"`[{', '.join(value)}]`"
    return f"`{value}`" if isinstance(value, str) and value else ""


def _rows(keys: list[ConfigKey], known: dict[str, str]) -> Iterator[str]:
    yield from ("| key | value | default | variable | meaning |", "|---|---|---|---|---|")
    for key in keys:
        parent, _, name = key.key_path.rpartition(".")
        is_of_a_role = parent.startswith("postgresql.authentication.") and name != "username"
        is_password = name in ("password", "previous_password")
        is_in_a_sentence = is_of_a_role or parent == "postgresql.bin_name" or re.fullmatch(_BY_ROLE, key.key_path)
        if is_password or is_in_a_sentence or key.ignored or key.key_path in _OLDER | _SET_BY_COMMANDS:
            continue
        meaning = known.get(key.key_path) or known.get(parent, "")
        assert meaning, f"explain {key.key_path} in sample.yaml"
        default = default_of(key.key_path)
        assert default or key.shape not in ("boolean", "number"), f"{key.key_path} needs a default"
        variable = f"`PGCTL_{key.variable}`" if key.variable else ""
        yield f"| `{key.key_path}` | {key.shape} | {default} | {variable} | {meaning} |"


def page() -> str:
    def section(key: ConfigKey) -> str:
        return key.key_path.partition(".")[0] if "." in key.key_path else ""

    known, lines, stores = meanings(), [GENERATED, "", HEAD], {}
    order = list(dict.fromkeys(map(section, table.TABLE)))
    for name, group in groupby(sorted(table.TABLE, key=lambda key: order.index(section(key))), section):
        keys = [key for key in group if key.key_path != "tags" and key.shape != "secret_file"]
        if name in table.DCS_SECTIONS:
            names = (key.key_path.removeprefix(f"{name}.") for key in keys)
            supported = [each for each in names if each != "exhibitor"]
            if name != "exhibitor":
                stores.setdefault("`, `".join(supported), []).append(name)
        elif name != "citus":
            lines += [f"## `{name}`" if name else "## The member", "", *_rows(keys, known), ""]
            lines += [_OF_ACCOUNTS, ""] if name == "restapi" else []
            lines += [_OF_ROLES, "", _OF_LIBPQ, "", _OF_BINARIES, ""] if name == "postgresql" else []
    tags = (f"| `{key}` | {default_of(key)} | {known[key]} |" for key in known if key.startswith("tags."))
    lines += [
        "## `tags`",
        "",
        "You may add other tags. They have no effect.",
        "",
        "| key | default | meaning |",
        "|---|---|---|",
        *tags,
        "",
    ]
    of_stores = (f"| `{'`, `'.join(sections)}` | `{keys}` |" for keys, sections in stores.items())
    lines += ["## The DCS", "", _OF_THE_DCS, "", "| section | keys |", "|---|---|", *of_stores, ""]
    older = "`, `".join(key.key_path for key in table.TABLE if key.key_path in _OLDER)
    ignored = "`, `".join(key.key_path for key in table.TABLE if key.ignored)
    lines += ["## Other keys of Patroni", "", f"These older names still work: `{older}`.", ""]
    return "\n".join([*lines, f"These keys are ignored: `{ignored}`.", ""])
