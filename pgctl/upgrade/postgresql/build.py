"""This module turns a standby into the first server of a later major version, for a live upgrade.

The standby is recovered up to a chosen WAL position, promoted, and upgraded by pg_upgrade. Its subscriptions later begin at
that same position, so it gets every change exactly once.

Two files in the data directory record that position and the schema for the later steps, and are copied to the new version's
directory. Source: PostgreSQL 17, 19.5.6 Recovery Target, and pg_createsubscriber.
"""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from pgctl.model.server import agent_files
from pgctl.model.server.server_config import ServerConfig, StopMode
from pgctl.model.wal import lsns
from pgctl.model.wal.lsns import Lsn
from pgctl.postgresql import files, kept_files, programs, run
from pgctl.postgresql.instance import Instance
from pgctl.postgresql.process import controldata, postmasters, start
from pgctl.primitives.errors import ServerError
from pgctl.primitives.units import Instant
from pgctl.upgrade.postgresql import column_marks, definitions, directories, publisher, sessions, subscriber, trial
from pgctl.upgrade.postgresql.definitions import Definitions, RecordedSchema
from pgctl.upgrade.postgresql.in_place import DataUpgrade
from pgctl.upgrade.postgresql.publisher import SubscriptionStart
from pgctl.upgrade.postgresql.sessions import Connect

_UNLOGGED_SEQUENCE = "SELECT 1 FROM pg_class WHERE relkind = 'S' AND relpersistence = 'u' LIMIT 1"


def upgrade_standby(instance: Instance, conf: ServerConfig, connect_primary: Connect, major: int, until: Instant) -> None:
    """Upgrades the data of a stopped standby to version `major`, and leaves the server stopped.

    `conf` is the standby's configuration, and `connect_primary` opens sessions on the serving server. The call may be
    repeated, also after a crash of the agent. Raises ServerError; the data are then still the old version's.
    """
    # The promoted server will have no TCP address, so the upgrade must reach it by a Unix socket.
    socket_options = replace(instance.options, use_unix_socket=True)
    data_upgrade = DataUpgrade(replace(instance, options=socket_options))
    directories.clean_up(instance)
    if files.known_major(instance.data_dir) == major:
        return  # an earlier call has finished
    # If an earlier call has promoted the standby already, the position that it recorded still holds.
    is_still_standby = (instance.data_dir / "standby.signal").exists()
    if is_still_standby:
        record_start(instance, publisher.choose_start(connect_primary, until), controldata.identifier(instance))
    subscription_start = read_start(instance)
    with _promoted_without_clients(instance, conf, subscription_start.position, until) as connect:
        publisher.drop_unpublished(connect, subscription_start, until)
        subscriber.drop_inherited(connect, until)
        record_schema(instance, definitions.read_all(sessions.in_each_database(connect, until), until))
        # pg_upgrade would fail at the column option `pg_attver` if the new binaries do not know it.
        if not column_marks.is_supported_by(programs.with_major(instance, major)):
            column_marks.remove_from_catalogs(connect, until)
        data_upgrade.prepare(major, until)
    old_data_dir = data_upgrade.upgrade(timeline=0, until=until)  # 0 chooses the next timeline
    directories.remove_former_data(old_data_dir)  # the leader still has the old data


def record_start(instance: Instance, subscription_start: SubscriptionStart, source_identifier: str) -> None:
    """Writes into the data directory where the subscriptions begin, and the system identifier of the server to follow.

    Raises ServerError.
    """
    kept_files.write(instance.data_dir, agent_files.SUBSCRIPTION_START, json.dumps((*subscription_start, source_identifier)))


def record_schema(instance: Instance, schema: dict[str, Definitions]) -> None:
    """Records the schema of the followed server, to find later changes. Raises ServerError."""
    kept_files.write(instance.data_dir, agent_files.SCHEMA, definitions.dumps(schema))


def read_start(instance: Instance) -> SubscriptionStart:
    """Returns where the subscriptions begin, as `record_start` has written it. Raises ServerError if the file is missing."""
    text = kept_files.read(instance.data_dir, agent_files.SUBSCRIPTION_START)
    if text is None:
        raise ServerError("it is not known where the data here end")
    position, databases, _source_identifier = json.loads(text)
    return SubscriptionStart(Lsn(position), tuple(databases))


def read_schema(instance: Instance) -> RecordedSchema:
    """Returns the recorded schema, from which the new version's data were made. Raises ServerError."""
    return definitions.loads(agent_files.SCHEMA.name, kept_files.read(instance.data_dir, agent_files.SCHEMA) or "{}")


@contextmanager
def _promoted_without_clients(instance: Instance, conf: ServerConfig, position: Lsn, until: Instant) -> Iterator[Connect]:
    """Recovers the stopped standby up to `position`, promotes it, and yields a function that opens sessions on it.

    The server is stopped again afterwards. Meanwhile it is closed to clients, archives no WAL, and runs no subscription.
    Transactions that are open at the position are missing; logical replication delivers them later. Raises ServerError, also
    if the standby is already beyond the position.
    """
    postmasters.stop(instance, deadline=until)
    with trial.socket_directory() as directory:
        files.write(Path(directory, "pg_hba.conf"), "local all all trust\n", 0o600)
        options = [f"--{name}={value}" for name, value in _parameters_for_promotion(directory, position).items()]
        try:
            start.start(instance, conf, until, extra=options, recovering=run.ignore)
            connect = sessions.connect_local(instance, until, directory)
            if any(conn.rows(_UNLOGGED_SEQUENCE, None, until) for _, conn in sessions.in_each_database(connect, until)):
                # The end of recovery resets an unlogged sequence by copying the file of its init fork. Before 17.11 and the
                # releases of that date, a replayed page may not be written there yet. The sequence is then unreadable, and
                # neither pg_upgrade nor SQL can mend it. A checkpoint writes the page, and crash recovery copies it again.
                with connect("") as conn:
                    conn.rows("CHECKPOINT", None, until)
                postmasters.stop(instance, StopMode.IMMEDIATE, deadline=until)
                start.start(instance, conf, until, extra=options, recovering=run.ignore)
            yield connect
        finally:
            # The server must stop even if the job was cancelled.
            postmasters.stop(replace(instance, cancelled=run.never), deadline=until)


def _parameters_for_promotion(directory: str, position: Lsn) -> dict[str, str]:
    """Returns the parameters that end recovery at `position`, and let only a socket in `directory` reach the server."""
    other_targets = ("recovery_target", "recovery_target_name", "recovery_target_time", "recovery_target_xid")
    return {
        **dict.fromkeys(other_targets, ""),  # PostgreSQL allows only one recovery target
        "recovery_target_lsn": lsns.show(position),
        "recovery_target_inclusive": "off",  # the slots deliver the record at this position
        "recovery_target_timeline": "latest",
        "recovery_target_action": "promote",
        "hot_standby": "off",
        "archive_mode": "off",  # the timeline that this promotion begins must not reach the cluster's archive
        "synchronous_standby_names": "",
        "max_logical_replication_workers": "0",
        "listen_addresses": "",
        "unix_socket_directories": directory,
        "unix_socket_permissions": "0700",
        "hba_file": f"{directory}/pg_hba.conf",
    }
