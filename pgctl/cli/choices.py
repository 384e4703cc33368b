"""Completes the names of clusters and members in the shell. The functions are callbacks for click's `shell_complete`.

The DCS has half a second to answer. After an error, no names are offered.
"""

from collections.abc import Iterable
from contextlib import closing, suppress

import click

from pgctl.cli.context import CommandContext
from pgctl.model.stored import membership
from pgctl.primitives.errors import PgctlError
from pgctl.primitives.units import Seconds

BUDGET = Seconds(0.5)
FLUSHABLE = ("reinit", "restart", "switchover")


def clusters(ctx: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    """Offers the clusters in the DCS."""
    return _with_prefix(_read_cluster_names(_configured_context(ctx)), incomplete)


def members(ctx: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    """Offers the members of the named cluster, else of the configured one."""
    return _with_prefix(_read_member_names(_configured_context(ctx), ctx.params.get("cluster")), incomplete)


def clusters_and_members(ctx: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    """Offers clusters and the configured cluster's members for the first word, and only members after it."""
    context = _configured_context(ctx)
    words = ctx.params.get("words")
    configured_members = _read_member_names(context, None)
    if not words:
        return _with_prefix((*_read_cluster_names(context), *configured_members), incomplete)
    if words[0] in configured_members:
        return _with_prefix(configured_members, incomplete)
    # The first word is not a member, so it names the cluster.
    return _with_prefix(_read_member_names(context, words[0]), incomplete)


def what_to_flush(ctx: click.Context, parameter: click.Parameter, incomplete: str) -> list[str]:
    """Offers clusters, members, and the kinds of request that `pgctl flush` can withdraw."""
    return [*_with_prefix(FLUSHABLE, incomplete), *clusters_and_members(ctx, parameter, incomplete)]


def _configured_context(ctx: click.Context) -> CommandContext:
    context: CommandContext = ctx.obj
    context.configure(ctx.find_root().params)
    return context


def _with_prefix(names: Iterable[str], incomplete: str) -> list[str]:
    return [name for name in dict.fromkeys(names) if name.startswith(incomplete)]


def _read_cluster_names(context: CommandContext) -> tuple[str, ...]:
    with closing(context), suppress(PgctlError):
        return context.cluster_names(BUDGET)
    return ()


def _read_member_names(context: CommandContext, scope: str | None) -> tuple[str, ...]:
    with closing(context), suppress(PgctlError):
        cluster = context.store(context.scope(scope)).read(budget=BUDGET)
        return tuple(sorted(member.name for member in membership.with_silent(cluster)))
    return ()
