"""This package lists the commands of the REST API, and checks each request before it is queued for the loop."""
