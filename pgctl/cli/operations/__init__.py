"""Sends orders to agents or writes them to the store, and follows them until they end."""
