"""Positions in the write-ahead log, timelines, and how long their replay takes."""
