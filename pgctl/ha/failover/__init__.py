"""See docs/internals/architecture.md."""
