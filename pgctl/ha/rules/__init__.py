"""This package has the rules: the guards, and one table for each situation. `tables` joins them in the rulebook."""
