"""A new agent takes over the promise and the leader record of its predecessor, unless another program has run since.

Invariant: the agent relies on either file only if every program that has managed the member since it was written has kept
it up to date. Patroni keeps neither, and the first releases of pgctl keep no leader record.

Such a program leaves a trace. It replaces postgresql.conf (`last_manager`), and an earlier release also puts its name into
the fence's record without signing it. The agent removes the outdated file before it overwrites either trace, so a start that
is aborted at any point leaves the next agent the same evidence.

The premise is that such a program writes postgresql.conf. If the host loses power before it has, or if the file cannot be
written, only the other members' checksums and WAL show that a record is outdated (`ha.lease.resumption`).
"""

from pgctl.agent.services import Services
from pgctl.model.stored.leader_record import LeaderRecord
from pgctl.postgresql.config.last_manager import Manager


def take_over(services: Services, last_manager: Manager) -> None:
    """Loads both files. Call it before anything writes postgresql.conf. Raises ServerError."""
    fence = services.fence

    def is_outdated(record: LeaderRecord) -> bool:
        expected = Manager.THIS_RELEASE if record.signs_configuration else Manager.EARLIER_RELEASE
        return fence.follows_earlier_release or last_manager not in (expected, Manager.THIS_RELEASE)

    services.promise.load(services.clock.now(), is_outdated=last_manager is Manager.OTHER)
    if services.leader_record.load(services.name, is_outdated) and fence.follows_earlier_release:
        fence.sign()
