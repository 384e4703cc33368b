"""Consul as the store. `store` has the proof of its lease."""
