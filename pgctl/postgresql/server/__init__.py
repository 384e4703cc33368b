"""This package gives the agent one object for the local server. It holds connections and processes, and decides nothing.

Two threads use it: the cycle thread reads the state and makes small changes, a job thread does one long
operation at a time. They share no connection; only `positions` uses that of the cycles.
"""

from pgctl.postgresql.server.local import Server as Server
