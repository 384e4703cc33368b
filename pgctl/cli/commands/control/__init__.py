"""Commands that give a cluster orders."""
