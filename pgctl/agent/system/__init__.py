"""The agent as a process of the operating system: logs, systemd, process 1, the lock on the data directory."""
