"""The cluster that `pgctl demo` starts: its plan, its files and its processes."""
