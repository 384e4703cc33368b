"""The commands that run on a host to set it up, and the code that they share."""
