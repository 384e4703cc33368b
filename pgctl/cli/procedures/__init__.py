"""What all commands that change a cluster share: consent, requests to members, steps, and waits."""
