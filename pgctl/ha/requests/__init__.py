"""This package decides whether a request to the REST API is accepted."""
