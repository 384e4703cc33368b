"""This feature takes and tests base backups, archives WAL, and performs point-in-time recovery."""
