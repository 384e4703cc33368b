"""This package reads and writes the cluster's state in the distributed configuration store (DCS).

Each kind of DCS has a folder, and implements `store.Store`. Nothing here knows PostgreSQL.
"""
