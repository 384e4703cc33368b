"""What base backups and point-in-time recovery add to the agent: `extension` lists it."""
