"""Base backups and point-in-time recovery on the server of this host."""
