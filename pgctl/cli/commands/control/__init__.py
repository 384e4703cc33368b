"""These commands change a running cluster."""
