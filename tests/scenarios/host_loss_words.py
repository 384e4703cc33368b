"""What a scenario says of lost hosts, beside the words of `reader`.

fast  [on consul]  [but c]           after the members: `fast_failover` is set, and all of them but c say that they know it
silent a  [for 0.3]  [wal 0/50]      its host answers no probe; for so long since the DCS was read, when WAL had got so far
        [key 3]                      and its leader key had that revision
        [agentless]                  its agent had ended before
"""

from dataclasses import replace

from pgctl.ha.sync.host_loss import SignsOfLife, Suspicion, Suspicions

NOW = 1000.0


def fast(draft, words):
    kind, other, cluster = words.value("on", "etcd3"), words.value("but"), draft.cluster
    members = tuple(each if each.name == other else each._replace(fast_failover_on=kind) for each in cluster.members)
    draft.cluster = cluster._replace(members=members, settings=cluster.settings._replace(fast_failover=True))
    draft.host = replace(draft.host, dcs=kind)


def silent(draft, words):
    name, seconds = words.first(), words.value("for")
    draft.silent |= {name}
    if words.flag("agentless"):
        draft.without_agent |= {name}
    if seconds:
        found = Suspicion(SignsOfLife(words.lsn("wal") or 0, words.number("key") or 0), NOW - 2, True, NOW - float(seconds))
        draft.memory = draft.memory.put(Suspicions({**draft.memory.of(Suspicions).by_member, name: found}))


READERS = {"fast": fast, "silent": silent}
