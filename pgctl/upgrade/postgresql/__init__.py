"""This package upgrades the server of this host: `in_place` by pg_upgrade, and `live` by logical replication.

`host` reports what prevents an upgrade on this host.
"""
