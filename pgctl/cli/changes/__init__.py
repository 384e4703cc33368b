"""The course of a command that changes something: the user's consent, its requests, and its ending."""
