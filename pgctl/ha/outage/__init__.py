"""This package decides what keeps a cluster available while its leader cannot write to the DCS."""
