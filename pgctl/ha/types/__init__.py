"""This package defines the values of a cycle: the view, the memory, rules, effects and jobs."""
