"""This package gives every layer its basics: errors, units, the clock, threads, the network, and access to Linux."""
