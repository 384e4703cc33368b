"""Kubernetes as the store. `observed` has the proof of its lease."""
