"""This package lets the agent look after a host that `pgctl setup` or `pgctl join` made. `extension` lists what it adds."""
