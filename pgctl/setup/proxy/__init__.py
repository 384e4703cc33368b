"""One address for applications: HAProxy, PgBouncer and keepalived on every host, configured from the setting `proxy`."""
