"""This feature makes a host a member of a cluster: `pgctl setup` on the first one, `pgctl join` on the next ones."""
