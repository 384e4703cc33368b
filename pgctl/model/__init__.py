"""This package defines the values that describe a cluster, and pure functions on them. It does no I/O.

It has a package for each subject, whose docstring says what belongs there. Each builds on those before it: `wal`, `values`,
`event_history`, `features`, `members`, `settings`, `stored`, `server`, `reports`, `failover`, `documents` and `overview`.
"""
