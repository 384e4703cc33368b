"""The cluster's certificate authority, which admits new hosts and renews their certificates."""
