"""This package plans the cluster of `pgctl demo`, writes its files, and supervises its processes."""
