"""This package defines the REST API for both ends, and has the client that members and the command line use."""
