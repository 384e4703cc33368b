"""Base backups in an archive: see `sources`."""
