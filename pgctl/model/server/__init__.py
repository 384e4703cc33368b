"""One PostgreSQL server: its state, the state that it is to have, and the plans for work on it."""
