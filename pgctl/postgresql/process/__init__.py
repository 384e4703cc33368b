"""The server's processes: starting, stopping and probing them, and checking a configuration before a start."""
