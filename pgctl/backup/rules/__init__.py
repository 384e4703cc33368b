"""This package decides what an agent does during a point-in-time recovery. It does no I/O."""
