"""What the agents of a pair decide. Pure."""
