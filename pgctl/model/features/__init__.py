"""What the core must know of the features: the stored state of backups and of an upgrade."""
