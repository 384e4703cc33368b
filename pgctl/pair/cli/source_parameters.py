"""Chooses the parameters of a plain server that a cluster takes over when it replaces that server.

A replication login can read the values, but not where they come from. So a parameter counts as set if its value is not the
one in postgresql.conf.sample, which lists PostgreSQL's defaults. That file has no parameters of extensions.
"""

import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from pgctl.cli.session import Session
from pgctl.model.settings import managed_parameters, result_parameters
from pgctl.setup.system import host

_SAMPLE_LINE = r"(?m)^#?(\w+) = (?:'([^']*)'|([^\s#]+))"
_NOT_COPIED = "|".join((
    # These belong to the old host: its files, libraries, network, log and size.
    r".*_(file|filename|directory|directories|libraries|command|library|type|provider)|(dynamic_library|extension_.*)_path",
    r"(wal_sync|io|file_.*)_method|listen_addresses|port|cluster_name|tcp_.*|ssl.*|krb_.*|bonjour.*",
    r"unix_socket_.*|lc_messages|client_encoding|event_source|syslog_.*|logging_collector",
    r"log_(destination|file_mode|line_prefix|rotation_.*|truncate_on_rotation|timezone)",
    r"(shared|wal|commit_timestamp|multixact_.*|notify|serializable|subtransaction|transaction)_buffers|huge_page.*",
    r"effective_cache_size|max_stack_depth|m(ax|in)_wal_size|.*_flush_after",
    # The cluster's guarantees rest on these, or they belong to the old server's own replication.
    r"fsync|full_page_writes|synchroni[sz]ed?_.*slots|synchronous_.*|sync_replication_slots|restart_after_crash",
    r"default_transaction_read_only|password_encryption|archive_.*|recovery_.*|primary_.*|hot_standby.*",
    r"max_slot_wal_keep_size|idle_replication_slot_timeout|wal_(sender|receiver|retrieve)_.*",
))  # fmt: skip


def read_shown(source: Session, timeout: float) -> dict[str, str]:
    """Returns the parameters that the session may see. Raises SqlError."""
    return {str(name).lower(): str(value or "") for name, value, _ in source.run("SHOW ALL", timeout).rows}


def read_defaults(bin_dir: str, major: int) -> dict[str, str]:
    """Returns PostgreSQL's defaults. Without its sample file, only those of the parameters that change results are known."""
    prefix = Path(bin_dir).resolve().parent
    for share in (prefix / "share", prefix / "share/postgresql", Path(f"/usr/share/postgresql/{major}")):
        if text := host.text_of(str(share / "postgresql.conf.sample")):
            return {name.lower(): quoted or word for name, quoted, word in re.findall(_SAMPLE_LINE, text)}
    return dict(result_parameters.DEFAULTS)


def to_copy(shown: Mapping[str, str], defaults: Mapping[str, str]) -> dict[str, str]:
    """Returns the parameters to take over, of those that `SHOW ALL` has listed. Pure."""
    managed = {parameter.name for parameter in (*managed_parameters.COMMAND_LINE, managed_parameters.WAL_KEEP_SIZE)}
    return {
        name: value
        for name, value in shown.items()
        if name in defaults and name not in managed and not re.fullmatch(_NOT_COPIED, name)
        if not _is_same(value, defaults[name])
    }


def _is_same(value: str, default: str) -> bool:
    with suppress(ValueError):
        return float(value) == float(default)
    return value.lower() == default.lower()
