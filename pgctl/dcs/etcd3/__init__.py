"""etcd 3 as the DCS. `store` has the proof of its lease."""
