"""The cluster's own etcd: its members, its leader and its program."""
