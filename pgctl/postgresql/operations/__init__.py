"""This package runs the long operations on the data directory: bootstrap, clone, rewind, promotion, restore, removal."""
