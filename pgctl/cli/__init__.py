"""This package is the command line, `pgctl`, which shows a cluster and controls it."""
