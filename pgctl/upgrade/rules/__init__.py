"""What an agent decides during a major upgrade. Pure."""
