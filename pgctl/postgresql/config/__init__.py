"""The server's configuration files: where they are, what they contain, and how they are written."""
