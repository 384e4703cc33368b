"""The values that describe a cluster, and pure functions on them. Nothing here does I/O."""
