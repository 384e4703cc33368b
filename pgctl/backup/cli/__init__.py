"""This package has the commands for backups and point-in-time recovery. `table` lists them.

For a recovery, `plan` chooses the member and the backup, and `follow` requests the recovery and waits for it.
"""
