"""This package reads a cluster for the verdict (`survey`), and checks this host for `pgctl doctor` (`read`, `checks`)."""
