"""This package fits the agent into the operating system: logs, systemd, process 1, and the lock on the data directory."""
