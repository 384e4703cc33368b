"""This package reads the configuration of this host into typed sections. It opens no connection."""
