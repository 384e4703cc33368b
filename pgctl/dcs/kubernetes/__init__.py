"""This package uses Kubernetes as the DCS. `observed` has the proof of its lease."""
