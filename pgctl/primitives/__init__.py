"""What every layer builds on: errors, units, the clock, threads, the network, and what Linux and files need."""
