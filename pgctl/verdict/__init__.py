"""This package judges the health of a cluster. Every view and every alert shows its one verdict. It does no I/O."""
