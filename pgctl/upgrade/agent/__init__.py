"""This package adds upgrades to the agent. `extension` lists what it adds."""
