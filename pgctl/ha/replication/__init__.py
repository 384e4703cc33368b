"""This package judges the data of this member, and chooses the server that a standby follows or is cloned from."""
