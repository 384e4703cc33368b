"""This package is the agent's part of a pair of clusters: the exchange of reports, and the REST handlers."""
