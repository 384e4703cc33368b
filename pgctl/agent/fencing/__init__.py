"""This package runs the fence process and the watchdog, which stop a primary before its lease ends."""
