# The part backups, with a directory that all members mount.
directory=/srv/backups
. scripts/hosts-test/backups.sh
