"""This package rotates a secret that all hosts share, the passwords or the CA, while clients keep working.

Each host first accepts the new secret in addition to the old one, and so works with hosts that have either. No host drops
the old secret until all have the new one. So a rotation may stop after any step, and the hosts' files show what is left to
do.
"""
