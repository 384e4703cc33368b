"""Connections to servers, and the SQL that the agent runs."""
