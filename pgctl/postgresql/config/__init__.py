"""This package finds, reads and writes the server's configuration files."""
