"""This package holds the values that the agent's threads share."""
