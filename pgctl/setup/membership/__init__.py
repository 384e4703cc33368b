"""How this host enters a cluster and leaves it."""
