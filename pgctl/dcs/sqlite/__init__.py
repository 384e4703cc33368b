"""The embedded DCS: one SQLite file."""
