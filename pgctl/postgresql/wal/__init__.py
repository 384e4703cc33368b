"""This package reads WAL segments and timeline history files, and looks after the WAL archive."""
