"""Reads and changes the operating system of this host: its files, programs, servers and firewall."""
