"""Reports the hosts, WAL receivers and slots that nothing in the DCS explains (`model.overview.strays`). It does no I/O."""

from collections.abc import Iterator

from pgctl.model.overview import agent_advice, strays
from pgctl.model.server.observations import Sender
from pgctl.model.stored.cluster import Cluster
from pgctl.verdict import accepted
from pgctl.verdict.finding import Finding
from pgctl.verdict.reading import Reading


def missing_members(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    """Reports each host that is no member although its server still streams, or although it was set up for a server."""
    if cluster.leader is None:  # in a new or emptied DCS the members have yet to register
        return
    findings = {}
    for name, where in strays.hosts(cluster, reading.etcd_members).items():
        remedy = (
            f"if `pgctl join` is still running on {name}, wait for it. If it did not finish, run it again there; otherwise "
            "start pgctl-agent there. To remove the host, run `pgctl leave` on it, or "
            f"`{reading.command('forget', name)}` if it is permanently lost"
        )
        problem = f"{name} is listed in {where}, and is no member of {cluster.scope}"
        evidence = "it has no key in the DCS, and is no witness"
        findings[name] = Finding(problem, evidence, remedy, name, follows=(("vote", name),))
    for answer in reading.answers:
        for sender in strays.streaming_former_members(cluster, answer):
            program = agent_advice.describe_units(cluster, sender.name, reading.answers)
            findings[sender.name] = Finding(
                f"{_describe(sender)} streams from {answer.name}, and is no longer a member of {cluster.scope}",
                "it is in pg_stat_replication, and has no key in the DCS",
                f"restart {program} on its host. If it was removed on purpose, stop its server",
                sender.name,
            )
    yield from findings.values()


def unknown_receivers(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    for answer in reading.answers:
        for client in dict.fromkeys(map(_describe, strays.unknown_receivers(cluster, answer))):
            remedy = "stop it, make it a member, or give it a slot that the setting `slots` or `ignore_slots` names"
            yield Finding(
                f"{client} streams from {answer.name}, and is no member of {cluster.scope}",
                "it is in pg_stat_replication, and has neither a key in the DCS nor a permanent slot",
                f"{remedy}. {accepted.how_to_accept(reading, 'unknown-receiver')}",
            )


def undeclared_slots(cluster: Cluster, reading: Reading) -> Iterator[Finding]:
    when = "after maintenance mode, once it is unused" if cluster.settings.pause else "once its client disconnects"
    for answer in reading.answers:
        for slot in strays.slots(cluster, answer):
            yield Finding(
                f"{answer.name} will drop the replication slot {slot.name} {when}",
                "it belongs to no member, and neither `slots` nor `ignore_slots` keeps it there",
                strays.command_to_keep(cluster, answer, slot),
                answer.name,
            )
        for slot in strays.kept_slots(answer):
            keep = strays.command_to_keep(cluster, answer, slot)
            evidence = "neither `slots` nor `ignore_slots` names it, so no other member has it"
            if slot.active:
                problem = f"the replication slot {slot.name} on {answer.name} would not survive a failover"
                yield Finding(problem, evidence, keep, answer.name)
                continue
            drop = reading.command("query", "-r", "leader", "-c", f"SELECT pg_drop_replication_slot($${slot.name}$$)")
            yield Finding(
                f"the replication slot {slot.name} on {answer.name} has no consumer",
                f"{evidence}. It is given up before the disk fills, or transaction IDs run out",
                f"if its consumer will be back, run `{keep}`. Otherwise run `{drop}`",
                answer.name,
            )


def _describe(sender: Sender) -> str:
    name = sender.name or "a client without a name"
    return f"{name} ({sender.client_addr})" if sender.client_addr else name
