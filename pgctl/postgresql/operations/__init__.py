"""Long operations on the data directory: bootstrap, clone, rewind, promotion, restore and removal."""
