"""The one verdict on a cluster, which every view shows. Pure."""
