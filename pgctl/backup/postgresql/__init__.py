"""This package takes base backups of the server on this host, and recovers that server from them."""
