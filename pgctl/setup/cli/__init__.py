"""This package has the commands that set up a host, and the code that they share."""
