"""The parts of `agent.inspector`: what the server has logged, what fails when it is tried, and what is unsound here."""
