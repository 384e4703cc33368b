"""Upgrades of PostgreSQL: minor, in place, and live with a rollback."""
