"""This package serves the agent's REST API: health checks, status, metrics, the web page, and commands for the loop."""
