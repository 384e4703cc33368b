"""This feature upgrades PostgreSQL: to a minor version, or to a major one, either in place or live with a rollback."""
