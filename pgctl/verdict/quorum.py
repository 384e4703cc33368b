"""Judges the servers of the DCS: which are down, and whether a quorum would be left without some hosts. Pure."""

from collections.abc import Iterator

from pgctl.model.reports.dcs_servers import Health
from pgctl.model.reports.etcd_status import largest
from pgctl.primitives.units import show_bytes, show_duration, show_list
from pgctl.verdict.finding import Finding
from pgctl.verdict.observation import HOLDS, Observation, fails, not_checked, unknown
from pgctl.verdict.reading import FRESH_POLL_S, Reading

_MOST_ETCD = 2 * 1024**3
"""Bytes. This is etcd's default quota-backend-bytes, beyond which it accepts no writes."""
_MUCH_ETCD = _MOST_ETCD * 3 // 4


def survives_loss_of(reading: Reading, *names: str) -> Observation:
    """Returns whether the DCS would keep its quorum without the hosts of these members."""
    dcs = reading.dcs_servers
    if not dcs.servers:
        return not_checked(dcs.unknown) if dcs.unknown else HOLDS
    if shortfall := reading.quorum_loss_without(*names):
        return fails(shortfall)
    if reading.quorum_loss_without(*names, *reading.dcs_hosts_in_doubt):
        doubt = dcs.having(Health.IN_DOUBT)[0].why
        return unknown(f"it needs {dcs.product} on {' and '.join(reading.dcs_hosts_in_doubt)}, and {doubt}")
    down = dcs.having(Health.DOWN)
    if len(dcs.servers) - len(down) < dcs.quorum:
        return unknown(f"too few members of {dcs.product} answer for a quorum")
    up = dcs.having(Health.UP, without=names)
    if len(up) < dcs.quorum and (unchecked := dcs.having(Health.UNCHECKED)):
        return not_checked(unchecked[0].why)
    if down and len(up) == dcs.quorum and not any(server.members for server in dcs.servers):
        return not_checked(f"{dcs.product} has no member to spare, and one may run on that host under another address")
    return HOLDS


def line(reading: Reading) -> Iterator[tuple[str, str]]:
    """Yields the line of `status` that says how many servers work."""
    dcs = reading.dcs_servers
    if reading.cluster is None:
        yield "DCS", reading.dcs_trouble
    elif dcs.servers and dcs.having(Health.UNCHECKED) == dcs.servers:
        yield dcs.product, f"{len(dcs.servers)} {'member' if len(dcs.servers) == 1 else 'members'}, health not checked"
    elif dcs.servers:
        age = f", {show_duration(reading.dcs_poll_age)} ago" if reading.dcs_poll_age > FRESH_POLL_S else ""
        remarks = (("unknown", dcs.having(Health.IN_DOUBT)), ("not checked", dcs.having(Health.UNCHECKED)))
        rest = "".join(f"; {word} on {', '.join(each.place for each in servers)}" for word, servers in remarks if servers)
        yield dcs.product, f"{len(dcs.having(Health.UP))} of {len(dcs.servers)} members{age}{rest}"


def lost_servers(reading: Reading) -> Iterator[Finding]:
    """Reports the servers that are down in a DCS that others run."""
    dcs = reading.dcs
    for server in dcs.having(Health.DOWN):
        remedy = (
            f"start {dcs.product} on {server.place}. If the host is permanently lost, replace that member of {dcs.product}"
        )
        member = next(iter(server.members), "")
        yield Finding(f"{dcs.product} on {server.place} is down", f"{server.address}: {server.why}", remedy, member)


def how_to_add_redundancy(reading: Reading) -> str:
    """Returns what lets the DCS survive the loss of the leader's host."""
    dcs = reading.dcs_servers
    if down := dcs.having(Health.DOWN):
        return f"start {dcs.product} on {show_list([server.place for server in down])}"
    return f"run {dcs.product} on three hosts, so that any one may fail"


# --- the etcd that `pgctl setup` runs ---------------------------------------------------------------------------------


def lost_etcd_members(reading: Reading) -> Iterator[Finding]:
    for status in reading.etcd_members:
        if status.problem:
            gone = reading.command("forget", status.name)
            remedy = (
                f"on the host of {status.name}, read `journalctl -u pgctl-etcd`, and check with `df` whether a disk "
                f"is full. If the host is permanently lost, run `{gone}`"
            )
            yield Finding(
                f"etcd on {status.name} is unreachable",
                f"{status.url}: {status.problem}",
                remedy,
                status.name,
            )


def few_etcd_members(reading: Reading) -> Iterator[Finding]:
    """Checks that etcd can keep a quorum. Another check warns of a cluster with only one member."""
    have = {status.name for status in reading.etcd_members}
    others = [member.name for member in reading.cluster.members if member.name not in have] if reading.cluster else []
    print_line = "run `pgctl token new` here, and the line that it prints on"
    if len(have) == 1 and others:
        yield Finding("etcd has only one member", f"etcd does not run on {', '.join(others)}", f"{print_line} each of them")
    if len(have) == 2:
        evidence = "a quorum is more than half of the members, so both have to answer"
        where = others[0] if others else "a third host. A small one is enough, if you add --witness"
        yield Finding("etcd has only two members, so neither may fail", evidence, f"{print_line} {where}")


def full_etcd(reading: Reading) -> Iterator[Finding]:
    size = largest(reading.etcd_members)
    if size > _MUCH_ETCD:
        evidence = f"its database has {show_bytes(size)}, and etcd refuses writes at {show_bytes(_MOST_ETCD)}"
        remedy = (
            "run `etcdctl defrag` on one host after another. "
            "Take the values for --endpoints, --cacert, --cert and --key from /etc/pgctl/etcd.conf"
        )
        yield Finding("etcd is nearly full", evidence, remedy)
