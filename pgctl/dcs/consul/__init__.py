"""This package uses Consul as the DCS. `store` has the proof of its lease."""
