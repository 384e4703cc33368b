"""Histories of a pair of clusters: `python -m tests.sim.two_sites START COUNT`.

Each site has its own DCS, and its agents are the ones that users run, with their link to the partner. Clients write to
whichever server accepts writes. An operator switches, and promotes a site, while links are cut and hosts lose their power.

Invariants:

* Without an emergency promotion no two servers ever accept writes, and no acknowledged commit is lost.
* After one, the old site stops within seconds of the first contact, and accepts no write if it returns from a power cut.
  What the new primary lacks of its commits is kept on one of its hosts.
* No timeline number is opened twice.
* Once the faults are over, one site accepts writes and all other members stream.
"""

import sys
from dataclasses import dataclass, field, replace
from functools import partial
from unittest.mock import patch

from pgctl.dcs.cluster_store import ClusterStore
from pgctl.model import settings
from pgctl.model.member import Tags
from pgctl.model.values import pair as pair_setting
from pgctl.model.values.pair import Address, Pair, Step
from pgctl.pair.agent import link
from pgctl.pair.rules import following
from pgctl.primitives.units import Seconds
from pgctl.rest import schema
from pgctl.rest.client import ApiCall
from tests.inproc import InprocStore, SharedStore
from tests.sim import network, shortcuts, substitutes
from tests.sim.node import SOUND, Node
from tests.sim.record import WritesBegan, WritesEnded
from tests.sim.record_agents import UnexpectedError
from tests.sim.scheduler import Process
from tests.sim.world import World

MEMBERS = {"east": ("e1", "e2", "e3"), "west": ("w1", "w2", "w3")}
STOPS_WITHIN = 15.0
"""Seconds from the end of a partition until the superseded cluster accepts no more writes."""
PLANNED = ("switch", "switch", "interrupted switch", "interrupted switch", "cut link", "lost leader", "power cut")
FORCED = ("switch", "lost site", "promotion while cut off", "promotion in contact", "lost leader")


class Site:
    """The world as the hosts of one cluster see it: with their own DCS."""

    keep_leases = World.keep_leases
    _expire = World._expire
    named_in_failsafe = World.named_in_failsafe

    def __init__(self, world, name, partner):
        self._world = world
        self._expiry = 0.0
        self.name = name
        self.shared_store = SharedStore(world.clock)
        self.admin = ClusterStore(InprocStore(self.shared_store, "operator", world.clock), name)
        members = {each: Address(_url(each), f"postgres://{each}:5432/postgres") for each in MEMBERS[partner]}
        pair = Pair("sim", partner, name == "east", leader=MEMBERS[partner][0], members=members)
        document = {**settings.NEW_CLUSTER, "pair": pair_setting.to_mapping(pair)}
        document |= {} if pair.first else {"standby_cluster": following.leader_section(pair)}
        self.hosts = [Node(self, each, bootstrap=document, tags=Tags(), mutation=SOUND) for each in MEMBERS[name]]
        for host in self.hosts:
            host.scope = name
            host.periodic = (link.start,)
        self.shared_store.listeners.append(self._changed)

    def __getattr__(self, name):
        return getattr(self._world, name)

    def _changed(self, keys):
        for host in self.hosts:
            if host.alive:
                host.agent.store.changed(keys)

    @property
    def cluster(self):
        return self.admin.read(budget=Seconds(1))

    @property
    def leader(self):
        return self.nodes.get(self.cluster.leader_name)

    @property
    def writes(self):
        return any(host.server.writable for host in self.hosts)

    def cut_power(self):
        """The DCS goes down with the hosts. Like etcd, it comes back with its keys, and gives each lease its full time."""
        self.tell(f"=== {self.name} loses its power")
        for host in self.hosts:
            host.lose_host()
        self._renew_leases(after=10**6)

    def _renew_leases(self, after):
        leases = self.shared_store.leases
        leases.update({number: replace(lease, deadline=self.now + after + lease.ttl) for number, lease in leases.items()})

    def boot(self):
        self.tell(f"=== {self.name} has power again")
        self._renew_leases(after=0)
        self._expiry = 0.0
        self.keep_leases()
        for host in self.hosts:
            self.at(self.random.uniform(0, 3), host.boot)


def _url(member):
    return f"http://{member}:8008/patroni"


@dataclass
class Outcome:
    violations: list[str]
    story: list[str] = field(repr=False)
    switches: int = 0
    """How often the other site began to accept writes."""


class History:
    def __init__(self, world):
        self.world = world
        self.random = world.random
        self.sites = (Site(world, "east", "west"), Site(world, "west", "east"))
        self.violations = []
        self._operator = Process(world, network.OPERATOR)
        self._client = network.client(world, network.OPERATOR, world.clock)
        self._both_may_write = []
        """The periods in which a promoted site was cut off from the other."""
        self._forced = False

    def play(self, acts):
        self.world.replication.begin(self.world.now)
        for site in self.sites:
            for host in site.hosts:
                host.start_agent()
                self.wait(0.3)
            self.wait(12)
        for act in (None, *acts):
            if act is not None:
                self.world.tell(f"=== {act}")
                primary, standby = self.sites if self.sites[0].writes else reversed(self.sites)
                getattr(self, act.replace(" ", "_"))(primary, standby)
            if not self.settles():
                self.violations.append(f"the pair does not settle after: {act}")
                break
        self.judge()

    def wait(self, seconds):
        self.world.run(self.world.now + seconds)

    def settles(self):
        """Returns whether all is in order for some time, which is long enough for every member to be cleared."""
        steady = 0
        for _ in range(150):
            self.wait(1)
            servers = self.world.servers.values()
            pairs = [site.cluster.settings.pair for site in self.sites]
            agree = all(pairs) and pairs[0].term == pairs[1].term and all(pair.step is Step.SETTLED for pair in pairs)
            serves = sum(each.writable for each in servers) == 1 and all(each.writable or each.streams for each in servers)
            steady = steady + 1 if agree and serves else 0
            if steady >= 7:
                return True
        return False

    # --- acts -----------------------------------------------------------------------------------------------------------

    def request(self, site, action):
        if (leader := site.leader) is None:
            return
        call = ApiCall(leader.name, _url(leader.name), "POST", schema.PAIR_REQUEST, {"action": action})

        def send():
            (result,) = self._client.call_all((call,), budget=Seconds(10))
            self.world.tell(f"{leader.name} answers {action}: {result.response.text if result.response else result.problem}")

        self._operator.spawn(action, send)

    def split(self, lasts):
        self.world.tell("=== the link is cut")
        self.world.cut_links |= {frozenset((east, west)) for east in MEMBERS["east"] for west in MEMBERS["west"]}
        self.world.at(lasts, self.world.cut_links.clear)

    def switch(self, primary, standby):
        self.request(primary, "switch")
        self.wait(40)
        if not standby.writes:
            self.violations.append("an undisturbed switch has not happened")

    def interrupted_switch(self, primary, standby):
        self.request(primary, "switch")
        self.wait(self.random.uniform(0.02, 1.2))
        site = self.random.choice(self.sites)
        host = site.leader or site.hosts[0]
        lasts = self.random.choice((2, 12, 30))
        fault = self.random.choice(("link", "link", "host", "host", "agent", "server", "DCS", "power", "replies"))
        self.world.tell(f"=== fault: {fault}, at {host.name}, for {lasts} s")
        if fault == "link":
            self.split(lasts)
        elif fault == "host":
            host.lose_host()
            self.world.at(lasts, host.boot)
        elif fault == "agent":
            host.kill_agent()
            self.world.at(lasts, host.start_agent)
        elif fault == "server":
            host.crash_server()
        elif fault == "power":
            site.cut_power()
            self.world.at(lasts, site.boot)
        else:
            name, value = ("cut_from_store", True) if fault == "DCS" else ("lose_replies", 0.5)
            setattr(host, name, value)
            self.world.at(lasts, partial(setattr, host, name, 0))
        self.wait(lasts + 4)

    def cut_link(self, primary, standby):
        """A failover inside the primary cluster does not wait for the other site."""
        self.wait(5)
        self.split(50)
        lost = primary.leader
        self.wait(2)
        lost.lose_host()
        self.wait(40)
        if not primary.writes:
            self.violations.append("a failover has waited for the other site")
        lost.boot()
        self.wait(9)

    def lost_leader(self, primary, standby):
        lost = self.random.choice(self.sites).leader
        lost.lose_host()
        self.wait(20)
        lost.boot()

    def power_cut(self, primary, standby):
        site = self.random.choice(self.sites)
        site.cut_power()
        self.wait(10)
        site.boot()
        self.wait(4)

    def lost_site(self, primary, standby):
        """The last commits do not leave the site. It returns, perhaps while it cannot reach the other one."""
        self._forced = True
        self.split(3)
        self.wait(self.random.uniform(0, 2))
        primary.cut_power()
        self.wait(8)
        self.request(standby, "promote")
        self.wait(20)
        if not standby.writes:
            self.violations.append("the promoted site accepts no writes")
        self.split(self.random.choice((0, 25)))
        primary.boot()
        self.wait(26)

    def promotion_while_cut_off(self, primary, standby):
        self._forced = True
        self.split(25)
        self.wait(7)
        self._both_may_write.append((self.world.now, self.world.now + 18 + STOPS_WITHIN))
        self.request(standby, "promote")
        self.wait(3)
        if self.random.random() < 0.5:  # the site that is cut off opens a timeline too
            lost = primary.leader
            lost.lose_host()
            self.world.at(20, lost.boot)
        self.wait(22)

    def promotion_in_contact(self, primary, standby):
        self._forced = True
        self.request(standby, "promote")
        self.wait(15)

    # --- invariants -----------------------------------------------------------------------------------------------------

    def judge(self):
        writing = set()
        overlap_began = None
        timelines = []
        for event in self.world.record.events:
            if isinstance(event, UnexpectedError):
                self.violations.append(str(event))
            elif isinstance(event, WritesBegan):
                writing.add(event.member)
                overlap_began = event.at if len(writing) > 1 and overlap_began is None else overlap_began
                timelines += [event.timeline] if event.how == "promoted" else []
            elif isinstance(event, WritesEnded):
                writing.discard(event.member)
                if overlap_began is not None and len(writing) < 2:
                    if not any(begin <= overlap_began and event.at <= end for begin, end in self._both_may_write):
                        self.violations.append(f"two servers accept writes from {overlap_began:.1f} to {event.at:.1f}")
                    overlap_began = None
        if len(set(timelines)) < len(timelines):
            self.violations.append(f"a timeline was opened twice: {timelines}")
        servers = self.world.servers.values()
        logs = [each.wal for each in servers if each.writable]
        logs += [log for each in servers for log in each.kept_logs] if self._forced else []
        kept = set().union(*logs)
        if logs and (lost := [each for each in self.world.record.acknowledged if each[1] not in kept]):
            self.violations.append(f"{len(lost)} acknowledged commits are lost, the first: {lost[0]}")


@shortcuts.taken()
def run(seed, acts=None):
    """Plays three acts. Even seeds have no emergency promotion."""
    world = World(seed)
    with substitutes.in_place(world), patch.object(link, "threading", substitutes.THREADING):
        history = History(world)
        history.play(acts or [world.random.choice(FORCED if seed % 2 else PLANNED) for _ in range(3)])
        sites = [event.member[0] for event in world.record.events if isinstance(event, WritesBegan)]
        return Outcome(history.violations, world.story, sum(map(str.__ne__, sites, sites[1:])))


def main(start, count, *acts):
    """Prints each history that violates an invariant. Returns how many do."""
    outcomes = {seed: run(seed, acts) for seed in range(int(start), int(start) + int(count))}
    for seed, outcome in outcomes.items():
        if outcome.violations:
            sys.stdout.write("\n".join((*outcome.story, f"seed {seed}: {outcome.violations}", "")))
    failed = sum(bool(outcome.violations) for outcome in outcomes.values())
    switches = sum(outcome.switches for outcome in outcomes.values())
    sys.stdout.write(f"{count} histories with {switches} changes of the primary site: {failed} violate an invariant\n")
    return failed


if __name__ == "__main__":
    raise SystemExit(1 if main(*sys.argv[1:]) else 0)
