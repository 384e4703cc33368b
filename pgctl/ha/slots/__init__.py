"""This package decides which replication slots a member creates, advances and drops."""
