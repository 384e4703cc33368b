"""This package starts, stops and probes the server's processes, and checks a configuration before a start."""
