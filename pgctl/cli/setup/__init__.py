"""The code that `setup`, `join`, `token` and `reset-votes` share."""
