"""The values that the agent's threads share."""
