"""What the agent does on a host that `pgctl setup` or `pgctl join` made: `extension` lists it."""
