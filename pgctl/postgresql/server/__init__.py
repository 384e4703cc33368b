"""This package gives the agent one object for the local server. It holds connections and processes, and decides nothing.

Two threads use it. The cycle thread reads the state and makes small changes, and a job thread does one long operation at a
time. Only the cycle thread opens the persistent session; a few short queries, such as `positions`, borrow it.
"""

from pgctl.postgresql.server.local import Server as Server
