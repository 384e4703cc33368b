"""This package uses ZooKeeper as the DCS. `lease` has the proof of its lease."""
