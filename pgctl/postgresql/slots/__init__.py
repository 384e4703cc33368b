"""This package creates, copies, advances and drops the server's physical and logical replication slots."""
