"""This package runs the threads beside the loop, such as those that renew the lease, watch the DCS and run jobs."""
