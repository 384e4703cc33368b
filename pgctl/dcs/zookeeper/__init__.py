"""ZooKeeper as the store. `lease` has the proof of its lease."""
