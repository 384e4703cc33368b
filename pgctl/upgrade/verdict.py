"""What this feature adds to the verdict on a cluster. Pure."""

from pgctl.verdict.checks import Extension

EXTENSION = Extension()
