"""The agent is the daemon beside each server. It runs the cycles, and carries out what `pgctl.ha` decides."""
