"""These commands show a cluster or connect to it, and change nothing in it by themselves."""
