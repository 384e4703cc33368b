"""This package carries out the commands that arrive through the REST API."""
