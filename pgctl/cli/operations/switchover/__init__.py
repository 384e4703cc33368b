"""Requests a switchover or failover, and follows it to its end."""
