"""Ends the sessions of a drained standby's clients, so that they connect to another server before the host goes down."""

from pgctl.postgresql.instance import Instance
from pgctl.postgresql.sql import connection

_ANSWER_WITHIN = 5.0
_END = """
SELECT state IS DISTINCT FROM 'idle',
       CASE WHEN %s OR (state = 'idle' AND state_change < now() - interval '2 s') THEN pg_terminate_backend(pid) END
FROM pg_stat_activity
WHERE backend_type = 'client backend' AND pg_is_in_recovery() AND application_name !~ '^(pgctl|pgBackRest) '"""
"""A session that has been idle for only a moment is in use, and its client may close it by itself."""


def end(instance: Instance, *, in_use: bool) -> tuple[int, int]:
    """Ends the idle sessions, or also those `in_use`. Raises ServerError.

    Returns how many are left, and how many were interrupted in a query or transaction. A primary's are never touched.
    """
    deadline = instance.after(_ANSWER_WITHIN)
    with connection.local(instance, "drain", deadline) as conn:
        sessions = conn.rows(_END, [in_use], deadline)
    return sum(ended is None for _, ended in sessions), sum(bool(busy and ended) for busy, ended in sessions)
