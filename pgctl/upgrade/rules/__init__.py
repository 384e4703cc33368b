"""This package decides what an agent does during a major upgrade. It does no I/O."""
