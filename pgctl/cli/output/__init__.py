"""This package prints tables, messages and times for the commands, and asks their questions."""
