"""WAL segments, timeline history files and the WAL archive."""
