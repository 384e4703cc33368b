"""The distributed configuration store (DCS), in which members keep the cluster's state. Nothing here knows PostgreSQL."""
