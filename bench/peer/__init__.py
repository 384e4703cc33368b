"""The table of README: pgctl beside a released Patroni, on an idle and on a busy cluster."""
