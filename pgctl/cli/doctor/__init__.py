"""Reads for the verdict (`survey`), and adds the checks of this host for `pgctl doctor` (`read`, `checks`)."""
