"""This package sends requests to agents or writes them to the DCS, and follows them until they end."""
