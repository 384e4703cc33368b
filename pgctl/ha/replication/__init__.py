"""This package judges the data of this member, and chooses the server that a standby follows or is cloned from.

A standby's *upstream* is the server that it streams from. Data have *diverged* if they have WAL that the upstream's
timeline history lacks, so that only pg_rewind or a new clone lets them follow again.

Nothing here does I/O. A module's `observe` returns what it remembers for the next cycle (`ha.update_memory`).

- `upstreams` chooses the server to follow, to clone or to rewind from, and makes the server's configuration.
- `own_data` assesses the local data. It asks `divergence` while there is a leader to compare with, and `foreign_timeline`
  while there is none.
- `confirmed_wal` remembers how much WAL each member has had.
- `progress` and `replay_progress` remember whether WAL arrives, and whether it is replayed.
- `remote_primary` describes the upstream of a standby cluster.
- `outdated_dcs` and `kept_settings` make up for a DCS that has lost a promotion or the settings.
"""
