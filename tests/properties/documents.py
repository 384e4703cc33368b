"""Hypothesis strategies for JSON that resembles the documents in the DCS."""

from hypothesis import strategies as st

FIELDS = (
    "leader",
    "member",
    "scheduled_at",
    "sync_standby",
    "quorum",
    "optime",
    "slots",
    "retain_slots",
    "conn_url",
    "tags",
    "conn_kwargs",
    "host",
    "port",
    "state",
    "role",
    "timeline",
    "xlog_location",
    "pending_restart",
    "schedule",
    "pause",
    "pending_restart_reason",
    "scheduled_restart",
    "timeout",
    "nofailover",
    "failover_priority",
    "replicatefrom",
    "ttl",
    "loop_wait",
    "synchronous_mode",
    "standby_cluster",
    "postgresql",
    "parameters",
    "ignore_slots",
    "api_url",
)
SCALARS = st.one_of(
    st.none(),
    st.booleans(),
    st.integers(),
    st.floats(),
    st.text(max_size=12),
    st.sampled_from(["2026-01-01T00:00:00+00:00", "0001-01-01T00:00:00+23:59", "0/5000060", "postgres://[", "on", "5min"]),
)
JSON = st.recursive(
    SCALARS,
    lambda inner: st.one_of(
        st.lists(inner, max_size=5),
        st.dictionaries(st.one_of(st.sampled_from(FIELDS), st.text(max_size=5)), inner, max_size=8),
    ),
    max_leaves=20,
)
