"""Base backups, and point-in-time recovery from them."""
