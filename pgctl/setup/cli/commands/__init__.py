"""This package has one file for each command that sets up a host. `setup.cli.table` lists them."""
