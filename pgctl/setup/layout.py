"""`Layout`, under the name by which test rigs outside this repository import it."""

from pgctl.config.layout import Layout

__all__ = ["Layout"]
