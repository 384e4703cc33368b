"""writer.py DSN: inserts a row every 50 ms, as an application would, and prints each acknowledged one with its time."""

import itertools
import sys
import time

import psycopg2

numbers = itertools.count(time.time_ns())
while True:
    try:
        connection = psycopg2.connect(sys.argv[1])
        try:
            connection.autocommit = True
            for number in numbers:
                connection.cursor().execute("INSERT INTO written VALUES (%s)", (number,))
                sys.stdout.write(f"{number} {time.time():.2f}\n")
                sys.stdout.flush()
                time.sleep(0.05)
        finally:
            connection.close()
    except psycopg2.Error as error:
        sys.stderr.write(f"{time.strftime('%T')} {str(error).splitlines()[0]}\n")
        time.sleep(0.05)
