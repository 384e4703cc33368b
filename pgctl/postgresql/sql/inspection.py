"""Reads from the shared catalogs what would not survive a promotion.

No cycle does that: DROP SUBSCRIPTION locks pg_subscription for as long as it waits for the publisher.
"""

from pgctl.model.inspection import Inspection, Subscription
from pgctl.postgresql.sql.connection import Connection
from pgctl.primitives.units import Instant

_SUBSCRIPTIONS = """
SELECT datname, subname FROM pg_subscription JOIN pg_database d ON d.oid = subdbid
WHERE subenabled AND lower(subsynccommit) IN ('off', 'false', 'no', '0', 'local') AND NOT starts_with(subname, 'pgctl_')
ORDER BY 1, 2 LIMIT 20"""
"""Those of a live upgrade are pgctl's own, and have their own rules."""

_COLLATIONS = """
SELECT locale, pg_database_collation_actual_version(min(oid)) FROM (
    SELECT oid, coalesce('ICU ' || coalesce(to_jsonb(d) ->> 'datlocale', to_jsonb(d) ->> 'daticulocale'), datcollate)
    FROM pg_database d WHERE datlocprovider IN ('c', 'i')
) found (oid, locale) GROUP BY 1"""
"""The column of an ICU locale was renamed in PostgreSQL 17."""
_COLLATIONS_BEFORE_15 = r"""
SELECT DISTINCT datcollate::text, (
    SELECT pg_collation_actual_version(oid) FROM pg_collation
    WHERE collprovider = 'c' AND lower(replace(collcollate, '-', '')) = lower(replace(datcollate, '-', '')) LIMIT 1
) FROM pg_database"""


def read(conn: Connection, deadline: Instant) -> Inspection:
    """A locale without a version, such as C, sorts alike everywhere. Raises ServerError."""
    versions = conn.rows(_COLLATIONS if conn.server_version >= 150000 else _COLLATIONS_BEFORE_15, None, deadline)
    subscriptions = tuple(Subscription(*row) for row in conn.rows(_SUBSCRIPTIONS, None, deadline))
    return Inspection(subscriptions, {locale: version for locale, version in versions if version})
