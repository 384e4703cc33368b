"""The fixture of the core's tests of the server."""

from tests.unit.postgresql.conftest import instance as instance
