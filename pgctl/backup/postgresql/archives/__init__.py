"""This package finds and reads base backups and WAL in an archive. `sources` says which archives are configured."""
