"""One file for each command of this feature. `table` lists them."""
