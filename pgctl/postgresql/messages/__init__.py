"""This package finds in the server's log why it does not start, stream or archive, or why it crashes.

`tail` reads what is new in the log's files, `entries` parses it, and `complaints` picks and counts what may be quoted.
`language` makes that work for a server that does not speak English.
"""
