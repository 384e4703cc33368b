"""Point-in-time recovery: `plan` chooses the member and the backup, and `follow` orders the recovery and waits for it."""
