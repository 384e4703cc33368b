"""This package works out what a member reports: its member key, the event history, and its callbacks."""
