"""Converts the documents in the store to values, and back."""
