"""Physical and logical replication slots."""
