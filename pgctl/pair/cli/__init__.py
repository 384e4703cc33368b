"""The commands that create a pair, move its primary role, and end it."""
