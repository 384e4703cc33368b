"""This package defines and parses the values that documents and settings consist of. It does no I/O."""
