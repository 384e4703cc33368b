"""Converts the documents in the DCS to values, and back."""
