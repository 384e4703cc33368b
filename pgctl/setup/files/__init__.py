"""The texts of a host's configuration files. Pure."""
