"""What the DCS holds about a cluster, as values: who belongs to it, its leader, `/sync`, requests and grants.

`documents` reads and writes their JSON.
"""
