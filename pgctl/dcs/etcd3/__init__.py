"""This package uses etcd's v3 API as the DCS. `store` has the proof of its lease."""
