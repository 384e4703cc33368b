"""A new agent takes over the promise and the leader record of its predecessor, unless another program has run since.

Invariant: the agent relies on either file only if every program that has managed the member since it was written has kept
it up to date. Patroni keeps neither.

Such a program leaves a trace: it replaces postgresql.conf (`last_manager`). The agent removes the outdated file before it
overwrites that trace, so a start that is aborted at any point leaves the next agent the same evidence.

The premise is that such a program writes postgresql.conf. If the host loses power before it has, or if the file cannot be
written, only the other members' checksums and WAL show that a record is outdated (`ha.outage.resumption`).
"""

from pgctl.agent.services import Services
from pgctl.postgresql.config.last_manager import Manager


def take_over(services: Services, last_manager: Manager) -> None:
    """Loads both files. Call it before anything writes postgresql.conf. Raises ServerError."""
    services.promise.load(services.clock.now(), is_outdated=last_manager is Manager.OTHER)
    services.leader_record.load(services.name, is_outdated=last_manager is not Manager.PGCTL)
