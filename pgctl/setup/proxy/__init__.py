"""This package gives applications one address. It configures HAProxy, PgBouncer and keepalived from the setting `proxy`."""
