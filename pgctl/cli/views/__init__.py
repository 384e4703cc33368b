"""This package turns a cluster or its members' answers into output. Only `without_store` does I/O."""
