"""Has `pgctl backup bootstrap`, a bootstrap method that restores a backup where `pgctl setup` cannot run.

A bootstrap method is a command that the first agent runs instead of initdb. The *former* cluster is the one that took the
backup. A *sign of life* is evidence that it still runs, such as an agent that answers or new WAL in its archive.
"""

import os
import re
import shlex
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import click

from pgctl.backup import former, origin, repository
from pgctl.backup.cli import from_backup, new_cluster, questions
from pgctl.backup.kinds import RepositoryOptions
from pgctl.backup.repository import Repository
from pgctl.cli import options
from pgctl.cli.changes.record import Change
from pgctl.cli.context import CommandContext
from pgctl.cli.output import times
from pgctl.model.server import agent_files
from pgctl.model.values import json_values
from pgctl.primitives.errors import PgctlError, RequestRefused, TimeIsUp, explained
from pgctl.setup.system import host

_RESTORED_WITHIN = 7 * 86400.0
_HOST_SPECIFIC_PARAMETERS = (
    r"ssl.*|archive_(mode|command|library)|log_(directory|filename)|shared_buffers|effective_cache_size|huge_pages"
)
"""The names of PostgreSQL's parameters that depend on the former hosts' files or memory, and so are not carried over."""
_SCHEDULE_SETTINGS = r"backup_.*|restore_test_interval|maximum_backup_age"
"""The names of the settings that say when backups are taken and tested."""


@options.command("bootstrap")
@click.argument("location", metavar="REPOSITORY")
@click.option("--to", metavar="TIME", help="The recovery target.  [default: the end of the archived WAL]")
@click.option("--backup", "label", metavar="LABEL", help="Begin with this backup.  [default: the last possible]")
@from_backup.timeline_option
@from_backup.as_of_option
@click.option("--copy", is_flag=True, help="The old cluster still runs: switch off what reaches other systems.")
@from_backup.take_over_option
@questions.repository_options
@click.option("--datadir", required=True, metavar="PATH", help="The empty data directory. The agent adds this option.")
@click.option("--scope", hidden=True, expose_value=False)
def bootstrap(
    context: CommandContext,
    location: str,
    to: str | None,
    label: str | None,
    timeline: int | None,
    as_of: str | None,
    copy: bool,
    take_over: bool,
    datadir: str,
    **repository_options: Any,
) -> None:
    """Restore a backup as an agent's bootstrap method.

    Use it for a new cluster in Kubernetes, or for one with configuration files of your own. The method needs
    `keep_existing_recovery_conf: true`. Nothing is written to the repository. On hosts, use `pgctl setup --from-backup`.
    If the old cluster shows a sign of life, --copy is implied, unless you give --take-over.

    The command ends when the backup's files are in place. The server replays the WAL when the agent starts it.
    """
    from_backup.check_intent(copy=copy, take_over=take_over)
    data_dir = Path(datadir).absolute()
    with explained(f"cannot restore into {data_dir}", kind=PgctlError):
        if data_dir.exists() and any(data_dir.iterdir()):
            raise RequestRefused(f"{data_dir} is not empty", hint="To restore a cluster that exists, use `pgctl recover`.")
        target = times.parse_past(to, context.local_time())
        source = from_backup.read_repository(location, RepositoryOptions(**repository_options), needs_permanent_keys=False)
        source = from_backup.repository_as_of(source, times.parse_past(as_of, context.local_time()))
        plan = from_backup.choose_restore(context, source, target, label, timeline)
        if not (copy or take_over) and (sign_of_life := from_backup.OldCluster(context, source).find_sign_of_life()):
            # A refusal would be unsafe here. Nobody would read the error, and the agent would retry until the former cluster
            # happened not to answer. That attempt would then restore without --copy, although the former cluster still runs.
            context.warn(f"the old cluster still runs ({sign_of_life}), so --copy is implied; --take-over would replace it")
            copy = True
        config_dir = _write_pgbackrest_config(source, data_dir)
    method = origin.bootstrap_method(plan, config_dir, data_dir, copy=copy)
    restore = Change(f"the restore into {data_dir}", advice=f"Empty {data_dir} before the next attempt.")
    with (
        context.outbox.requesting(restore),
        context.outbox.sending("this host"),
        explained(f"cannot restore into {data_dir}", kind=PgctlError),
    ):
        _restore_files(method, data_dir, context.budget(_RESTORED_WITHIN))
        _keep_former_settings(config_dir, data_dir)


def _write_pgbackrest_config(source: Repository, data_dir: Path) -> Path:
    """Writes pgBackRest's configuration and credentials into a new temporary directory, and returns its path.

    The directory is not removed, because the server's restore_command needs it after this command has ended.
    """
    config_dir = Path(tempfile.mkdtemp(prefix="pgctl-repository-"))
    texts = repository.render_files(source, config_dir, {"pg1-path": data_dir}, read_version=new_cluster.installed_version)
    for name, text in texts.items():
        _write_durably(config_dir / name, text)
    return config_dir


def _restore_files(method: Mapping[str, object], data_dir: Path, timeout: float) -> None:
    """Runs the bootstrap method's command, and writes its recovery settings into postgresql.auto.conf.

    The agent removes them from there when the recovery has ended.
    """
    try:
        host.run(shlex.split(str(method["command"])), timeout=timeout)
    except host.TookTooLong as error:
        raise TimeIsUp("the time for the restore is up", detail=error.message) from None
    recovery = {name: str(value) for name, value in json_values.fields(method["recovery_conf"]).items()}
    path = data_dir / "postgresql.auto.conf"
    escaped = {name: value.replace("\\", "\\\\").replace("'", "''") for name, value in recovery.items()}
    _write_durably(path, "".join(f"{name} = '{value}'\n" for name, value in escaped.items()), mode="a")
    _write_durably(data_dir / "recovery.signal", "")


def _write_durably(path: Path, text: str, mode: str = "w") -> None:
    """Writes the text and syncs it to disk. A new file can be read by its owner alone. Raises OSError."""
    with open(path, mode, encoding="utf-8", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())


def _keep_former_settings(config_dir: Path, data_dir: Path) -> None:
    """Writes the former cluster's settings beside the data directory, as a file for `pgctl edit-config --apply`."""
    # The restore has copied the backup's settings and its pg_hba.conf into `config_dir`.
    settings_text, pg_hba_text = (
        host.text_of(str(config_dir / f"former-{name}")) or "" for name in origin.FORMER_SETTINGS_FILES
    )
    settings = json_values.fields(json_values.load(settings_text))
    patch = former_settings(former.with_pg_hba(settings, pg_hba_text))
    _write_durably(Path(agent_files.FORMER_SETTINGS.path(data_dir)), json_values.dump(patch))


def former_settings(settings: Mapping[str, object]) -> dict[str, object]:
    """Returns a patch with the parameters, pg_hba.conf and the backup schedule of the former cluster.

    Its other settings name hosts and programs that are gone.
    """
    section = json_values.fields(settings.get("postgresql"))
    parameters = json_values.fields(section.get("parameters")).items()
    return {
        **{name: value for name, value in settings.items() if re.fullmatch(_SCHEDULE_SETTINGS, name)},
        "postgresql": {
            "parameters": {name: value for name, value in parameters if not re.fullmatch(_HOST_SPECIFIC_PARAMETERS, name)},
            "pg_hba": list(json_values.texts(section.get("pg_hba"))),
        },
    }
