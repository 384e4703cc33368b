"""`pgctl show-config`: the cluster-wide settings as stored, or as they are in effect."""

from collections.abc import Mapping

import click

from pgctl.cli import options
from pgctl.cli.context import CommandContext
from pgctl.cli.output import formats
from pgctl.cli.output.formats import Format
from pgctl.cli.views import without_store
from pgctl.model.documents import cluster_documents
from pgctl.model.settings import settings_document
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import ExitCode, PgctlError, StoreUnreachable
from pgctl.primitives.units import show_bytes
from pgctl.rest import schema

_MAX_YAML_BYTES = 1024**2


@options.command("show-config", formatted=False)
@options.cluster
@click.option(
    "--effective",
    is_flag=True,
    help="Show the settings that are in effect, including defaults, corrected values, and overrides in members' own files.",
)
@click.option(
    "-f",
    "--format",
    "output_format",
    type=click.Choice(["yaml", "json"]),
    default="yaml",
    show_default=True,
    help="Output format.",
)
def show_config(context: CommandContext, cluster: str | None, effective: bool, output_format: str) -> ExitCode:
    """Print the cluster-wide settings."""
    scope = context.scope(cluster)
    try:
        current = context.read_keys(scope, event_history=False)
    except StoreUnreachable as error:
        config = cluster_documents.read_config(without_store.fetch_from_local_agent(context, scope, schema.CONFIG) or "")
        if config is None:
            raise
        settings, _ = settings_document.read(config)
        last_known = Cluster(scope, settings=settings, config=config)
        context.print_text(render(select_settings(last_known, effective), Format(output_format)))
        return without_store.report_error(context, error)
    context.warn(*context.store(scope).notes)
    context.print_text(render(select_settings(current, effective), Format(output_format)))
    return ExitCode.DONE


def select_settings(cluster: Cluster, effective: bool) -> Mapping[str, object]:
    """Returns the settings in effect, or else the stored ones. Raises PgctlError if those are wanted and none are stored."""
    if effective:
        settings = cluster.settings._asdict()
        standby_cluster = cluster.settings.standby_cluster
        overrides = {member.name: list(member.overrides) for member in cluster.members if member.overrides}
        if overrides:
            settings["overridden_by_members"] = overrides
        return settings | {"standby_cluster": None if standby_cluster is None else standby_cluster._asdict()}
    if cluster.config is None:
        raise PgctlError(
            f"{cluster.scope} has no settings in the DCS",
            hint="The leader's agent writes them; `--effective` shows the defaults in effect.",
        )
    return cluster.config


def render(document: Mapping[str, object], output_format: Format) -> str:
    """Formats the settings with sorted keys. Raises PgctlError if YAML would take more than a second or two."""
    if output_format is Format.YAML:
        size = len(cluster_documents.write_config(document))
        if size > _MAX_YAML_BYTES:
            raise PgctlError(f"the settings have {show_bytes(size)}, which is too much for YAML", hint="Use `-f json`.")
        return formats.to_yaml(document, sort=True)
    return formats.format_output(formats.CommandOutput(value=dict(sorted(document.items()))), output_format)
