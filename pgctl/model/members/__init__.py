"""A member as it describes itself: its name, role, state, tags and problems."""
