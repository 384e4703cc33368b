"""This package uses one SQLite file as an embedded DCS."""
