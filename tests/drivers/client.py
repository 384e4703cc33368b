"""client.py DRIVER CONFIGURATION: a client with one of Python's drivers. `session.py` describes what it reads and prints.

It runs in the virtual environment of scripts/develop/drivers.sh.
"""

# ruff: noqa: T201 - its answers are what it prints

import asyncio
import os
import sys
import threading
from contextlib import suppress
from functools import cache
from importlib import import_module

SLEEP = "SELECT pg_sleep(60)"
AS_ADVISED = bool(os.environ.get("AS_ADVISED"))
OF_PSYCOPG = {"prepare_threshold": None} if AS_ADVISED else {}


def cancel_at_next_line(cancel):
    threading.Thread(target=lambda: (sys.stdin.readline(), cancel()), daemon=True).start()


def first_value(connection, words):
    with connection.cursor() as cursor:
        cursor.execute(" ".join(words))
        return cursor.description and cursor.fetchone()[0]


class Libpq:
    def connect(self, configuration):
        return import_module("psycopg2").connect(configuration)

    def __init__(self, configuration):
        self.connection = self.connect(configuration)
        self.connection.autocommit = True

    def read(self, table, key):
        with self.connection.cursor() as cursor:
            cursor.execute(f"SELECT name FROM {table} WHERE id = %s", (key,))
            return cursor.fetchone()[0]

    def write(self, name):
        self.connection.cursor().execute("INSERT INTO written (name) VALUES (%s)", (name,))

    def sql(self, *words):
        return first_value(self.connection, words)

    def sleep(self):
        cancel_at_next_line(self.connection.cancel)
        self.connection.cursor().execute(SLEEP)

    def close(self):
        self.connection.close()


class Psycopg(Libpq):
    def connect(self, configuration):
        return import_module("psycopg").connect(configuration, **OF_PSYCOPG)


class SqlAlchemy:
    def __init__(self, configuration):
        self.sqlalchemy = import_module("sqlalchemy")
        self.engine = self.sqlalchemy.create_engine(configuration, connect_args=OF_PSYCOPG)

    def read(self, table, key):
        with self.engine.begin() as connection:
            return connection.scalar(self.sqlalchemy.text(f"SELECT name FROM {table} WHERE id = :key"), {"key": key})

    def write(self, name):
        with self.engine.begin() as connection:
            connection.execute(self.sqlalchemy.text("INSERT INTO written (name) VALUES (:name)"), {"name": name})

    def sql(self, *words):
        with self.engine.begin() as connection:
            result = connection.exec_driver_sql(" ".join(words))
            return result.returns_rows and result.scalar()

    def sleep(self):
        with self.engine.begin() as connection:
            cancel_at_next_line(connection.connection.dbapi_connection.cancel)
            connection.execute(self.sqlalchemy.text(SLEEP))

    def close(self):
        self.engine.dispose()


class Django:
    def __init__(self, configuration):
        settings = import_module("django.conf").settings
        if not settings.configured:
            lines = {}
            exec(configuration, lines)  # as Python runs settings.py
            settings.configure(DATABASES=lines["DATABASES"])
            import_module("django").setup()
        self.connection = import_module("django.db").connection

    def read(self, table, key):
        (row,) = django_model(table).objects.filter(id=key).iterator()  # by a cursor on the server, if that is allowed
        return row.name

    def write(self, name):
        django_model("written").objects.create(name=name)

    def sql(self, *words):
        return first_value(self.connection, words)

    def sleep(self):
        with self.connection.cursor() as cursor:
            cancel_at_next_line(self.connection.connection.cancel)
            cursor.execute(SLEEP)

    def close(self):
        self.connection.close()


@cache
def django_model(table):
    models = import_module("django.db.models")
    meta = type("Meta", (), {"db_table": table, "app_label": "shop"})
    return type(table, (models.Model,), {"__module__": __name__, "Meta": meta, "name": models.TextField()})


class Asyncpg:
    run = asyncio.new_event_loop().run_until_complete

    def __init__(self, configuration):
        options = {"statement_cache_size": 0} if AS_ADVISED else {}
        self.connection = self.run(import_module("asyncpg").connect(configuration, command_timeout=30, **options))

    def read(self, table, key):
        return self.run(self.connection.fetchval(f"SELECT name FROM {table} WHERE id = $1", key))

    def write(self, name):
        self.run(self.connection.execute("INSERT INTO written (name) VALUES ($1)", name))

    def sql(self, *words):
        return self.run(self.connection.fetchval(" ".join(words)))

    def sleep(self):
        async def cancelled():
            query = asyncio.create_task(self.connection.execute(SLEEP))
            await asyncio.to_thread(sys.stdin.readline)
            query.cancel()
            await asyncio.wait([query])
            await self.connection.execute("SELECT")  # which waits until the server has ended the query before it

        self.run(cancelled())

    def close(self):
        self.connection.terminate()


DRIVERS = {"libpq": Libpq, "psycopg": Psycopg, "sqlalchemy": SqlAlchemy, "django": Django, "asyncpg": Asyncpg}


def main(driver, configuration):
    client = None
    while line := sys.stdin.readline():
        command, *words = line.split()
        try:
            client = client or DRIVERS[driver](configuration)
            arguments = (words[0], int(words[1])) if command == "read" else words
            print(getattr(client, command)(*arguments) or "done", flush=True)
        except Exception as error:  # noqa: BLE001 - each driver has errors of its own
            print("error:", *repr(error).split(), flush=True)
            with suppress(Exception):
                client.close()
            client = None


if __name__ == "__main__":
    main(*sys.argv[1:])
