"""This package decides which replication slots a member creates, advances and drops.

A *member slot* is the physical slot that retains WAL for one member, its *owner*. A *permanent slot* is one that the
operator has defined in the `slots` setting, and may be physical or logical. A logical slot's client is its *consumer*.
"""
