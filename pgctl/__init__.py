"""pgctl: a command line and a thin daemon that keep a PostgreSQL cluster available."""

# A build writes its own version here (scripts/build_backend.py). Running agents read this line to notice an upgrade.
__version__ = "1.0.1.dev0"
