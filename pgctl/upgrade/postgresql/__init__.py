"""The steps of an upgrade on the server of this host: `in_place` by pg_upgrade, `live` by logical replication.

`host` reports what prevents an upgrade on this host.
"""
