"""Commands that create, configure and remove a cluster, and set up the tools around it."""
