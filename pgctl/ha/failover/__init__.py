"""This package decides when the leader changes, and who takes over: in an election, a switchover or failsafe mode."""
