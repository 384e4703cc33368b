"""This package replaces a secret that all hosts share, the passwords or the CA, while clients keep working.

Each host first takes the new secret beside the old one, and works with hosts that have either. Only when all have it does
any drop the old one. So a change may stop after any step. What is left to do is read from the hosts' files.
"""
