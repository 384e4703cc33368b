"""What upgrades add to the agent: `extension` lists it."""
