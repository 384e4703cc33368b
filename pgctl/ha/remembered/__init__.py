"""This package keeps the parts of the memory that many subjects need: the last leader, lost keys, and failed jobs."""
