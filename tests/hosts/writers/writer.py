"""Inserts one row after the other by the URL in its first argument, and prints each that was acknowledged with its time."""

import itertools
import sys
import time
from contextlib import closing, suppress

import psycopg2


def main(url, name):
    numbers = itertools.count()
    while True:
        with suppress(psycopg2.Error), closing(psycopg2.connect(url)) as session:
            session.autocommit = True
            for number in numbers:
                session.cursor().execute("insert into rows values (%s, %s)", (name, number))
                sys.stdout.write(f"{number} {time.time()}\n")
                sys.stdout.flush()
                time.sleep(0.05)
        time.sleep(0.05)


if __name__ == "__main__":
    main(*sys.argv[1:])
