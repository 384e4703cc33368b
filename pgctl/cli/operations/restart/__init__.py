"""Restarts the servers of a cluster or a fleet, now or at a later time."""
