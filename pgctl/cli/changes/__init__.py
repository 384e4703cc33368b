"""What a command that changes something has requested, and how it ends."""
