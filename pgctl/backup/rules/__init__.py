"""What an agent decides during a point-in-time recovery. Pure."""
