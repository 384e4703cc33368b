"""This package uses etcd's v2 API as the DCS. `store` has the proof of its lease."""
