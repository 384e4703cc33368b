"""What `pgctl doctor` adds to the verdict: the checks of this host. `read` does the I/O, and `checks` has the table."""
