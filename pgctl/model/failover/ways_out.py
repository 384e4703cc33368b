"""Words the ways out of a dead end that the agent, a refusal and the verdict have in common, each with its cost. Pure."""

import shlex

from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.units import show_list


def command(scope: str, name: str, *words: str) -> str:
    """Returns a command for that cluster, quoted for a shell."""
    return shlex.join(("pgctl", name, scope, *words))


def reinitialize(scope: str, name: str) -> str:
    return f"run `{command(scope, 'reinit', name)}`, which replaces its data by a new clone"


def allow_promotion(cluster: Cluster, name: str) -> str:
    """Returns how a member loses the tag nofailover, which not even a manual failover overrides."""
    reload = command(cluster.scope, "reload", name)
    remove_tag = f"remove the tag nofailover, or a failover_priority of 0, from the file of {name}, and run `{reload}`"
    if not cluster.is_drained(name):
        return remove_tag
    undrain = f"run `{command(cluster.scope, 'undrain', name)}`"
    return f"{undrain}; also {remove_tag}" if cluster.drains[name].nofailover else undrain


def leave_failsafe_mode(cluster: Cluster) -> str:
    """Returns how a member that `/failsafe` does not list becomes eligible while there is no leader."""
    listed = show_list(sorted(cluster.failsafe_members))
    turn_off = command(cluster.scope, "edit-config", "-s", "failsafe_mode=false")
    steps = f"make sure that no primary runs on {listed}, or there would be two, and run `{turn_off}`"
    precaution = prevent_resumption(cluster)
    return f"{steps}. Also {precaution}" if precaution else steps


def prevent_resumption(cluster: Cluster) -> str | None:
    """Returns a sentence for an operator who replaces the leader while all members in `/failsafe` are stopped.

    None of them learns of that. So if they came back together without the DCS, their last leader would resume as a second
    primary (`ha.outage.resumption`). Returns None if fewer than two are listed, because a leader alone never resumes.
    """
    listed = sorted(cluster.failsafe_members)
    if len(listed) < 2:
        return None
    return (
        f"keep the agents of {show_list(listed)} stopped until they can reach the DCS, or delete pgctl.leader.json in their "
        "data directories. Otherwise their last leader may become a primary again"
    )


def end_strict_mode(scope: str) -> str:
    """Returns how a primary gets to commit without the synchronous standby that strict mode makes it wait for."""
    turn_off = command(scope, "edit-config", "-s", "synchronous_mode_strict=false")
    return f"run `{turn_off}`. The primary then commits alone, and has the only copy of those commits"


def give_up_leader(scope: str, name: str) -> str:
    """Returns sentences for a leader whose server does not come up. It keeps the leader lock if no standby is eligible."""
    return (
        f"If {name} cannot be repaired, stop its agent. Unless a standby takes over then, `{command(scope, 'status')}` says "
        "how to promote one. It loses the commits that it has not received"
    )
