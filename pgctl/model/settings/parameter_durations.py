"""Converts durations such as `30m` or `1h30m` to PostgreSQL's units, for the parameters that take a time. Pure.

Only the name shows that a parameter is a time: in `work_mem = 30m` megabytes are meant, and the server says so.
"""

from collections.abc import Mapping

from pgctl.primitives.units import parse_duration, parse_seconds

_NAMES = """
archive_timeout authentication_timeout auth_delay.milliseconds auto_explain.log_min_duration autovacuum_naptime
autovacuum_vacuum_cost_delay bgwriter_delay checkpoint_timeout checkpoint_warning client_connection_check_interval
deadlock_timeout idle_in_transaction_session_timeout idle_replication_slot_timeout idle_session_timeout
io_worker_idle_timeout io_worker_launch_interval lock_timeout log_autoanalyze_min_duration log_autovacuum_min_duration
log_min_duration_sample log_min_duration_statement log_rotation_age log_startup_progress_interval
max_standby_archive_delay max_standby_streaming_delay old_snapshot_threshold password_expiration_warning_threshold
pg_prewarm.autoprewarm_interval recovery_min_apply_delay statement_timeout tcp_keepalives_idle tcp_keepalives_interval
tcp_user_timeout transaction_timeout vacuum_cost_delay wal_receiver_status_interval wal_receiver_timeout
wal_retrieve_retry_interval wal_sender_shutdown_timeout wal_sender_timeout wal_summary_keep_time wal_writer_delay
"""
NAMES = frozenset(_NAMES.split())
"""The parameters of PostgreSQL 13 to 19 and of its own modules whose `unit` in pg_settings is ms, s or min."""
_MILLISECONDS = {"d": 86_400_000, "h": 3_600_000, "min": 60_000, "s": 1000, "ms": 1}


def in_server_units(parameters: Mapping[str, object]) -> dict[str, object]:
    """Returns the parameters with each duration in a form that PostgreSQL reads. All other values stay as they are."""
    return {
        name: _converted(value) if isinstance(value, str) and str(name).lower() in NAMES else value
        for name, value in parameters.items()
    }


def _is_in_server_units(text: str) -> bool:
    try:
        parse_seconds(text)
    except ValueError:
        return False
    return True


def _converted(text: str) -> str:
    """Returns the duration in the largest unit that divides it. A text that is no duration is returned unchanged."""
    if _is_in_server_units(text):
        return text
    try:
        milliseconds = round(parse_duration(text) * 1000)
    except ValueError:
        return text
    return next(f"{milliseconds // size}{unit}" for unit, size in _MILLISECONDS.items() if milliseconds % size == 0)
