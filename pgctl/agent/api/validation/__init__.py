"""This package reads and checks each request of the REST API before it is queued for the loop."""
