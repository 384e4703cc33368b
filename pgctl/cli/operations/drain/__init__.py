"""Takes a member out of service, and puts it back."""
