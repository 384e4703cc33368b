"""What a pair adds to the agent: `extension` lists it."""
