"""Decides which standbys are synchronous, and changes that without ever risking an acknowledged commit. Pure.

`candidates` chooses the standbys. `planner` finds the next safe step towards that choice, and `next_step` turns it into a
write of `/sync` or of synchronous_standby_names. `evidence`, `slow` and `host_loss` keep what the leader has observed of its
standbys. `promotion` and `release` are a standby's part: before it is promoted, and before it stops.
"""
