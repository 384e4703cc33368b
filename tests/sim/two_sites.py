"""Histories of a pair of clusters: `python -m tests.sim.two_sites START COUNT [--story]`.

Each site has its own DCS, and its agents are the ones that users run. Clients write to whichever server accepts writes,
primaries archive to one repository, and a logical consumer reads at the first site. A seed draws the size of each site, some
kinds of faults and of commands, and a sequence of those that overlap freely. `two_sites_checks` has the invariants.

Once the faults are over, one site must accept writes and all other members stream. Settings must then reach the standby
cluster, and a planned switch must succeed.
"""

import random
import sys
from collections import Counter
from dataclasses import dataclass, field, replace
from functools import partial
from typing import NamedTuple
from unittest.mock import patch

from pgctl.dcs.cluster_store import ClusterStore
from pgctl.model.members.member import Tags
from pgctl.model.settings import pair_setting, settings_table
from pgctl.model.settings.config_owners import Change
from pgctl.model.settings.pair_setting import Address, Pair
from pgctl.pair.agent import link
from pgctl.pair.rules import following
from pgctl.primitives.units import Seconds
from pgctl.rest import schema
from pgctl.rest.calls import ApiCall
from tests.inproc import InprocStore, SharedStore
from tests.sim import logical_model, network, shortcuts, substitutes
from tests.sim.node import SOUND, Node
from tests.sim.record import WritesBegan
from tests.sim.repository_model import Repository
from tests.sim.scheduler import Process
from tests.sim.two_sites_checks import Checks, agree
from tests.sim.world import World

FAULTS = ("cut link", "cut link", "cut agents", "cut one way", "power cut", "lose host", "kill agent", "crash server",
          "cut DCS", "lose replies", "silence repository")  # fmt: skip
SWEPT_FAULTS = ("freeze agent", "delay requests", "lose all replies", "fill DCS", "empty DCS", "restore DCS", "pause",
                "recover slowly")  # fmt: skip
"""Only the sweep makes these (`sweep_pairs`)."""
COMMANDS = ("switch", "promote", "withdraw", "switchover", "restart", "replace settings", "patch settings", "stop following")
_FEED = {logical_model.FEED: {"type": "logical", "database": "postgres", "plugin": "pgoutput"}}


class Act(NamedTuple):
    """A fault or a command, so many seconds `after` the one before."""

    after: float
    kind: str
    site: str = "east"
    """Its name, or the role that it has at that moment: primary or standby."""
    lasts: float = 0.0
    member: int = 0
    """Counted from 1; 0 is the leader."""


class Plan(NamedTuple):
    acts: tuple[Act, ...] = ()
    sizes: tuple[int, int] = (1, 1)
    repository: bool = False
    consumer: bool = False


def draw(seed):
    """Returns the plan of a seed. Every third seed has no emergency promotion, which excuses much."""
    chance = random.Random(f"two sites {seed}")
    commands = ["switch", "promote", *chance.sample(COMMANDS, 3)]
    commands = [kind for kind in commands if seed % 3 or kind not in ("promote", "withdraw")]
    faults = ["cut link", *chance.sample(FAULTS, 3)]
    acts = []
    for _ in range(chance.randint(4, 10)):
        interrupts = bool(acts) and acts[-1].kind in ("switch", "promote") and chance.random() < 0.6
        after = chance.uniform(0.0, chance.choice((0.3, 0.6, 2.5) if interrupts else (1, 8, 20)))
        kind = chance.choice(faults if interrupts or chance.random() < 0.3 else commands)
        usual = {"switch": ("primary",), "promote": ("standby",), "withdraw": ("primary",)}.get(kind, ())
        site = chance.choice(("east", "west", *usual * 4))
        lasts = chance.choice((2, 12, 30)) if kind in FAULTS else 0
        acts.append(Act(round(after, 2), kind, site, lasts, chance.choice((0, 0, 0, 0, 1, 2, 3))))
    sizes = chance.choice(((1, 1), (1, 1), (2, 1), (1, 2), (2, 2), (3, 1), (3, 3)))
    return Plan(tuple(acts), sizes, repository=chance.random() < 0.6, consumer=chance.random() < 0.4)


class Site:
    """The world as the hosts of one cluster see it: with their own DCS."""

    keep_leases = World.keep_leases
    _expire = World._expire
    named_in_failsafe = World.named_in_failsafe

    def __init__(self, world, name, size, document):
        self._world = world
        self._expiry = 0.0
        self.name = name
        self.document = document
        """The settings as an operator keeps them in a file: without what the agents add."""
        self.has_power = True
        self.shared_store = SharedStore(world.clock)
        self.admin = ClusterStore(InprocStore(self.shared_store, "operator", world.clock), name)
        self.hosts = [Node(self, f"{name[0]}{n + 1}", bootstrap={}, tags=Tags(), mutation=SOUND) for n in range(size)]
        for host in self.hosts:
            host.scope = name
            host.server.version = 160014
        self.shared_store.listeners.append(self._changed)

    def pair_with(self, partner, *, first):
        self.partner = partner
        members = {each.name: Address(_url(each.name), f"postgres://{each.name}:5432/postgres") for each in partner.hosts}
        pair = Pair("sim", partner.name, first, leader="" if first else partner.hosts[0].name, members=members)
        for host in self.hosts:
            host.bootstrap = {**self.document, "pair": pair_setting.to_mapping(pair)}
            host.bootstrap |= {} if first else {"standby_cluster": following.leader_section(pair)}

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
    def pair(self):
        return self.cluster.settings.pair

    @property
    def is_primary(self):
        return self.pair is not None and self.pair.is_primary

    @property
    def writes(self):
        return any(host.server.writable for host in self.hosts)

    def host(self, number=0):
        """Returns the host of that number, counted from 1, or for 0 that of the leader if there is one."""
        leader = None if number else self.nodes.get(self.cluster.leader_name)
        return leader or self.hosts[(number - 1) % len(self.hosts)]

    def set_pause(self, pause):
        cluster = self.cluster
        self.admin.change_config(cluster, {**cluster.config, "pause": pause}, Change.EDIT, budget=Seconds(1), by="operator")

    def cut_power(self):
        """The DCS goes down with the hosts. Like etcd, it comes back with its keys, and gives each lease its full time."""
        self.has_power = False
        for host in self.hosts:
            if host.host_up:
                host.lose_host()
        self._renew_leases(after=10**6)

    def _renew_leases(self, after):
        leases = self.shared_store.leases
        leases.update({number: replace(lease, deadline=self.now + after + lease.ttl) for number, lease in leases.items()})

    def restore_power(self):
        self.has_power = True
        self._renew_leases(after=0)
        self._expiry = 0.0
        self.keep_leases()
        for host in self.hosts:
            self.at(self.random.uniform(0, 3), partial(self.boot, host))

    def boot(self, host):
        if self.has_power:
            host.boot()


def _url(member):
    return f"http://{member}:8008/patroni"


@dataclass
class Outcome:
    violations: dict[str, str]
    story: list[str] = field(repr=False)
    made: Counter
    """How often each fault was made, each command was accepted, and the other site began to accept writes."""


class History:
    def __init__(self, world, plan):
        self.world = world
        document = dict(settings_table.NEW_CLUSTER)
        document |= {"postgresql": {"backup_repository": "/backups"}} if plan.repository else {}
        self.east = Site(world, "east", plan.sizes[0], document | ({"slots": _FEED} if plan.consumer else {}))
        self.west = Site(world, "west", plan.sizes[1], document)
        self.east.pair_with(self.west, first=True)
        self.west.pair_with(self.east, first=False)
        self.sites = (self.east, self.west)
        self.repository = world.repository = Repository(world)
        self.repository.silent_until = 0.0 if plan.repository else float("inf")
        self.checks = Checks(world, self.sites, self.repository)
        self.made = Counter()
        self._at_work = Counter()
        self._snapshots = {}
        self._operator = Process(world, network.OPERATOR)
        self._client = network.client(world, network.OPERATOR, world.clock)
        world.replication.begin(world.now)

    def start(self, *sites):
        for site in sites:
            for host in site.hosts:
                host.start_agent()
                self.wait(0.3)
            self.wait(6)

    def begin(self):
        self.start(*self.sites)
        has_begun = self.expect("the pair does not begin", self.is_settled, steady=7)
        self._snapshots = {site: dict(site.shared_store.rows) for site in self.sites}
        return has_begun

    def play(self, *acts):
        for act in acts:
            self.wait(act.after)
            self.strike(act)

    def strike(self, act):
        site = self._site(act.site)
        host = site.host(act.member if act.kind in (*FAULTS, *SWEPT_FAULTS, "restart") else 0)
        self.world.tell(f"=== {act.kind}: {site.name}, {host.name}" + (f", for {act.lasts} s" if act.lasts else ""))
        undo = getattr(self, f"_{act.kind.replace(' ', '_').lower()}")(site, host)
        if act.kind in (*FAULTS, *SWEPT_FAULTS):
            self._end_later(act, site, host, undo)

    def end(self):
        """Waits for the end of the faults, and tries what an operator would do next."""
        self.wait(max(0.0, self.checks.faults_until - self.world.now))
        if not self.expect("the pair does not settle", self.is_settled, steady=7):
            return
        primary = self._site("primary")
        self._send("last patch", primary.host(), "PATCH", schema.CONFIG, {"max_timelines_history": 99})
        self.expect("settings do not follow", lambda: primary.partner.cluster.settings.max_timelines_history == 99)
        self.play(Act(1, "switch", "primary"))
        self.expect("an undisturbed switch fails", lambda: primary.partner.writes and self.is_settled(), steady=3)

    def wait(self, seconds):
        self.world.run(self.world.now + seconds)

    def expect(self, violation, holds, *, steady=1, within=150):
        """Returns whether that comes to hold for `steady` seconds, and notes the violation otherwise."""
        held_for = 0
        for _ in range(within):
            self.wait(1)
            held_for = held_for + 1 if holds() else 0
            if held_for >= steady:
                return True
        self.checks.violated(violation)
        return False

    def is_settled(self):
        servers = self.world.servers.values()
        streaming = [each for each in servers if each.streams and each.heard > self.world.now - 1]
        return sum(each.writable for each in servers) == 1 and len(streaming) == len(servers) - 1 and agree(self.sites)

    def _site(self, name):
        """Of two sites with the same role, the primary one is that with the later term."""
        primary = max(self.sites, key=lambda site: (site.is_primary, site.pair.term.number if site.pair else 0))
        return {"east": self.east, "west": self.west, "primary": primary, "standby": primary.partner}[name]

    # --- faults: each returns what ends it ------------------------------------------------------------------------------

    def _end_later(self, act, site, host, undo):
        """Of equal faults that overlap, the last one to end undoes them."""
        places = {"power cut": site.name, "fill DCS": site.name, "cut link": "", "silence repository": ""}
        place = places.get(act.kind, host.name)
        self._at_work[act.kind, place] += 1
        self.made[act.kind] += 1
        self.checks.faults_until = max(self.checks.faults_until, self.world.now + act.lasts)

        def end():
            self._at_work[act.kind, place] -= 1
            if not self._at_work[act.kind, place]:
                self.world.tell(f"=== over: {act.kind} {place}")
                undo()

        self.world.at(act.lasts, end)

    def _cut_link(self, site, host):
        self.world.cut_links |= set(map(frozenset, _ways_from(site)))
        return self.world.cut_links.clear

    def _cut_agents(self, site, host):
        """The agents do not reach each other, and the servers do."""
        self.world.cut_ways |= _ways_from(site) | _ways_from(site.partner)
        return self.world.cut_ways.clear

    def _cut_one_way(self, site, host):
        self.world.cut_ways |= _ways_from(site)
        return self.world.cut_ways.clear

    def _power_cut(self, site, host):
        def restore():
            self.checks.note_power(site)
            site.restore_power()

        site.cut_power()
        return restore

    def _lose_host(self, site, host):
        if host.host_up:
            host.lose_host()
        return partial(site.boot, host)

    def _kill_agent(self, site, host):
        host.kill_agent()
        return host.start_agent

    def _crash_server(self, site, host):
        host.crash_server()
        return lambda: None

    def _recover_slowly(self, site, host):
        """The server crashes, and its recovery outlasts the time for which an emergency promotion waits."""
        host.crash_server()
        host.server.recovers_for = 2.5 * site.document["ttl"]
        return lambda: None

    def _cut_dcs(self, site, host):
        host.cut_from_store = True
        return partial(setattr, host, "cut_from_store", False)

    def _lose_replies(self, site, host):
        host.lose_replies = 0.5
        return partial(setattr, host, "lose_replies", 0.0)

    def _lose_all_replies(self, site, host):
        host.lose_replies = 1.0
        return partial(setattr, host, "lose_replies", 0.0)

    def _delay_requests(self, site, host):
        host.delays_requests = site.document["ttl"]
        return partial(setattr, host, "delays_requests", 0.0)

    def _freeze_agent(self, site, host):
        """The agent is started again afterwards, because the fence may end one that is frozen."""
        if host.alive:
            host.agent.process.frozen_until = self.world.now + 1.5 * site.document["ttl"]
        return host.start_agent

    def _fill_dcs(self, site, host):
        site.dcs_only_reads = True
        return partial(setattr, site, "dcs_only_reads", False)

    def _empty_dcs(self, site, host):
        store = site.shared_store
        for lease in list(store.leases):
            store.end_early(lease, Seconds(0))
        with store.changing:
            for key in sorted(store.rows):
                store.write(key, None)
        return lambda: None

    def _restore_dcs(self, site, host):
        """The keys without a lease return to what they were when the history began."""
        store = site.shared_store
        snapshot = self._snapshots[site]
        with store.changing:
            for key, row in sorted((store.rows | snapshot).items()):
                if row.lease is None:
                    store.write(key, row.value if key in snapshot else None)
        return lambda: None

    def _pause(self, site, host):
        site.set_pause(True)
        return partial(site.set_pause, False)

    def _silence_repository(self, site, host):
        if not self.repository.timelines:  # this pair has none
            return lambda: None
        self.repository.silent_until = float("inf")
        return lambda: setattr(self.repository, "silent_until", self.world.now)

    # --- commands -------------------------------------------------------------------------------------------------------

    def _send(self, command, host, method, path, body):
        def send():
            (result,) = self._client.call_all((ApiCall(host.name, _url(host.name), method, path, body),), budget=Seconds(30))
            answer = f"{result.response.status} {result.response.text[:200]}" if result.response else result.problem
            self.world.tell(f"{host.name} answers {command}: {answer}")
            self.made[command] += result.response is not None and result.response.status < 300

        self._operator.spawn(command, send)

    def _switch(self, site, host):
        self._send("switch", host, "POST", schema.PAIR_REQUEST, {"action": "switch"})

    def _promote(self, site, host):
        self.checks.note_promotion(site)
        self._send("promote", host, "POST", schema.PAIR_REQUEST, {"action": "promote"})

    def _withdraw(self, site, host):
        self.checks.note_withdrawal(site)
        self._send("withdraw", host, "POST", schema.PAIR_REQUEST, {"action": "withdraw"})

    def _switchover(self, site, host):
        self._send("switchover", host, "POST", schema.SWITCHOVER, {"leader": host.name})

    def _restart(self, site, host):
        self._send("restart", host, "POST", schema.RESTART, {})

    def _replace_settings(self, site, host):
        self._send("replace settings", host, "PUT", schema.CONFIG, site.document)

    def _patch_settings(self, site, host):
        self._send("patch settings", host, "PATCH", schema.CONFIG, {"primary_start_timeout": int(self.world.now)})

    def _stop_following(self, site, host):
        """This is how a standby cluster without a partner is promoted."""
        self._send("stop following", host, "PATCH", schema.CONFIG, {"standby_cluster": None})


def _ways_from(site):
    return {(ours.name, theirs.name) for ours in site.hosts for theirs in site.partner.hosts}


@shortcuts.taken()
def run(seed, plan=None, script=None):
    """Plays the plan, by default that of the seed. A `script` is called with the history, and plays it by itself."""
    world = World(seed)
    plan = plan or draw(seed)
    with substitutes.in_place(world), patch.object(link, "threading", substitutes.THREADING):
        history = History(world, plan)
        with patch.object(logical_model, "consume", history.checks.consume):
            if script is not None:
                script(history)
            elif history.begin():
                history.play(*plan.acts)
                history.end()
        history.checks.finish()
        sites = [event.member[0] for event in world.record.events if isinstance(event, WritesBegan)]
        history.made["change of the primary site"] = sum(map(str.__ne__, sites, sites[1:]))
        return Outcome(history.checks.violations, world.story, history.made)


def shrunk(seed, violations):
    """Returns the seed's plan without the acts that are not needed for one of these violations."""
    plan = draw(seed)
    for place in reversed(range(len(plan.acts))):
        left_out, *later = plan.acts[place:]
        later[:1] = [act._replace(after=round(act.after + left_out.after, 2)) for act in later[:1]]
        shorter = plan._replace(acts=(*plan.acts[:place], *later))
        if run(seed, shorter).violations.keys() & violations.keys():
            plan = shorter
    return plan


def main(start, count, *options):
    """Prints each seed that violates an invariant, and with --story its shortest history. Returns how many do."""
    made = Counter()
    failed = 0
    for seed in range(int(start), int(start) + int(count)):
        outcome = run(seed)
        made.update(outcome.made)
        failed += bool(outcome.violations)
        if outcome.violations and "--story" in options:
            plan = shrunk(seed, outcome.violations)
            sys.stdout.write("\n".join((*run(seed, plan).story, f"again: run({seed}, {plan})", "")))
        if outcome.violations:
            sys.stdout.write(f"seed {seed}: {outcome.violations}\n")
            sys.stdout.flush()
    sys.stdout.write(", ".join(f"{kind}: {number}" for kind, number in sorted(made.items())))
    sys.stdout.write(f"\n{count} histories: {failed} violate an invariant\n")
    return failed


if __name__ == "__main__":
    raise SystemExit(1 if main(*sys.argv[1:]) else 0)
