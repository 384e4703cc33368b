"""This package defines the values that describe a cluster, and pure functions on them. It does no I/O."""
