"""Updates extensions and gathers planner statistics once a new major version accepts writes.

Source: PostgreSQL 18, pg_upgrade (Post-upgrade processing) and vacuumdb --analyze-in-stages.
"""

from collections.abc import Callable, Iterator

from pgctl.cli.session import Login, Session, SqlError
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values.pg_syntax import quoted
from pgctl.upgrade.cli import read

_DATABASES = "SELECT datname FROM pg_catalog.pg_database WHERE datallowconn AND datname <> 'template0' ORDER BY 1"
_VERSION = "SELECT current_setting('server_version_num')::int / 10000"
_OLD_EXTENSIONS = """SELECT name FROM pg_catalog.pg_available_extensions
WHERE installed_version IS NOT NULL AND installed_version <> default_version ORDER BY 1"""
_ANALYZE_STAGES = (
    ("rough", "SET default_statistics_target = 1; SET vacuum_cost_delay = 0"),
    ("better", "SET default_statistics_target = 10; SET vacuum_cost_delay = 0"),
    ("full", "RESET default_statistics_target; RESET vacuum_cost_delay"),
)
"""Rough statistics for all tables come first, because queries can take very long without any."""
_KEEPS_STATISTICS_SINCE = 18


def run(
    cluster: Cluster, login: Login, left_over: Callable[[str], None], *, extensions: bool = True, statistics: bool = True
) -> Iterator[str]:
    """Updates and analyzes every database, and yields a line for each step. `left_over` gets what a failure leaves to do.

    `extensions=False` keeps their versions, because a former major version that follows does not have the new ones.
    """
    connect = read.leader_connector(cluster, login)
    try:
        with connect("postgres") as session:
            names = [str(row[0]) for row in session.run(_DATABASES).rows]
            ((major,),) = session.run(_VERSION).rows
        for name in names if extensions else ():
            yield from _update_extensions(connect, name)
        stages = _ANALYZE_STAGES[-1:] if int(str(major)) >= _KEEPS_STATISTICS_SINCE else _ANALYZE_STAGES
        for quality, settings in stages if statistics else ():
            for name in names:
                with connect(name) as session:
                    session.run(settings)
                    session.run("ANALYZE")
            yield f"ANALYZE has gathered {quality} statistics for the planner."
    except SqlError as error:
        todo = "Run `vacuumdb --all --analyze-in-stages`" if statistics else "Run ALTER EXTENSION ... UPDATE"
        left_over(f"{'extensions and statistics' if statistics else 'extensions'} are left to you: {error}. {todo}.")


def _update_extensions(connect: Callable[[str], Session], name: str) -> Iterator[str]:
    with connect(name) as session:
        for (extension,) in session.run(_OLD_EXTENSIONS).rows:
            try:
                session.run(f"ALTER EXTENSION {quoted(str(extension))} UPDATE")
                yield f"The extension {extension} in the database {name} was updated."
            except SqlError as error:
                yield f"The extension {extension} in the database {name} could not be updated: {error}"
