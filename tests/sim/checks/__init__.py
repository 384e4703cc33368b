"""The invariants of every history, one pure function each, by subject. `tests.sim.checkers` gathers and judges them."""
