"""pgctl: a command line and a thin daemon that keep a PostgreSQL cluster available."""

__version__ = "1.0.0"
