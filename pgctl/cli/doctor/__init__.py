"""The checks of `pgctl doctor`. `read` does all I/O, and `checks` has the table of checks."""
