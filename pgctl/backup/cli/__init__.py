"""Point-in-time recovery: `plan` chooses the member and the backup, and `follow` requests the recovery and waits for it."""
