"""This package connects to servers, and runs the agent's SQL."""
