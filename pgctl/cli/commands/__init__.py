"""One file for each command: the click command, its checks, and `render`, which turns the result into output."""
