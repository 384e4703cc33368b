"""This package upgrades the server of this host: `in_place` by pg_upgrade, and `live` by logical replication.

`host` reports what prevents an upgrade on this host. In a live upgrade the *serving* server is the primary that clients use.
The *following* server has another major version, and subscribes to the serving one.
"""
