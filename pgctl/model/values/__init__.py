"""The values that documents and settings consist of, and their readers. Pure."""
