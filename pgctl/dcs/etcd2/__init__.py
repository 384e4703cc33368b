"""etcd's v2 API as the store. `store` has the proof of its lease."""
