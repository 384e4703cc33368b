"""This package adds backups and point-in-time recovery to the agent. `extension` lists what it adds."""
