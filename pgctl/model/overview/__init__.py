"""What follows from keys and answers together, for people and for commands: the picture of a cluster, and forecasts."""
