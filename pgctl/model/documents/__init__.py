"""This package converts the documents in the DCS to values, and back."""
