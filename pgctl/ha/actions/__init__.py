"""This package has the actions of the rules. Each turns a view into a plan: its effects, and the next memory."""
