"""The invariants of a pair of clusters. `two_sites` plays the histories.

* Without an emergency promotion no two servers ever accept writes, and no acknowledged commit is lost.
* After one, the old site stops within seconds of the first contact, and accepts no write if it returns from a power cut.
  What the new primary lacks of the acknowledged commits is kept on some host.
* An emergency promotion has the commits that are in the repository, if that answers.
* A logical consumer gets every change, or an error.
* No timeline number is opened twice.
"""

from pgctl.model.settings.pair_setting import Step
from tests.sim import logical_model
from tests.sim.logical_model import FEED
from tests.sim.record import WritesBegan
from tests.sim.record_agents import UnexpectedError

STOPS_WITHIN = 15.0
"""Seconds from the end of the last fault until a superseded cluster accepts no more writes."""
_EVERY = 0.5


class Checks:
    """Watches a history as it is played."""

    def __init__(self, world, sites, repository):
        self.violations = {}
        """The first violation of each invariant."""
        self.faults_until = 0.0
        self.must_stop_first = False
        """The sites are in contact, so even an emergency promotion must wait for the partner's primary to stop."""
        self._world = world
        self._sites = sites
        self._repository = repository
        self._was_forced = False
        self._promoted_at = None
        """When an operator last promoted a site, until both sites agree again."""
        self._has_to_ask = set()
        """The sites that have returned from a power cut, during which their partner was promoted."""
        self._declared_partner_lost = set()
        self._archived = {}
        """For a site that is being promoted: when that was requested, and what the repository had then."""
        self._consumed = None
        self._consume = logical_model.consume
        for site in sites:
            for host in site.hosts:
                self._watch_openings(site, host.server)
        self._look()

    def violated(self, invariant, detail=""):
        if invariant not in self.violations:
            self.violations[invariant] = detail
            self._world.tell(f"!!! {invariant}: {detail}")

    def note_promotion(self, site):
        self._was_forced = True
        self._promoted_at = self._world.now
        self._has_to_ask.discard(site)
        self._declared_partner_lost.add(site)
        if not site.is_primary:
            self._archived[site] = (self._world.now, dict(self._repository.timelines))

    def note_withdrawal(self, site):
        self._promoted_at = self._world.now if self._promoted_at else None
        self._has_to_ask.discard(site.partner)

    def note_power(self, site):
        if site.partner.is_primary and site not in self._declared_partner_lost:
            self._has_to_ask.add(site)

    def consume(self, server):
        """Takes the place of `logical_model.consume`. A slot that is missing is an error for its consumer, and no gap."""
        begins_at = server.logical.get(FEED)
        self._consume(server)
        if begins_at is None:
            return
        if self._consumed is not None and begins_at > self._consumed:
            self.violated("the logical consumer has a gap", f"{begins_at - self._consumed} changes, on {server.name}")
        self._consumed = max(self._consumed or 0, server.logical[FEED])

    def _watch_openings(self, site, server):
        record = server.opened

        def opened(server, how):
            record(server, how)
            self._check_writers(site)
            self._check_repository(site, server)

        server.opened = opened

    def _check_writers(self, site):
        may_overlap = self._promoted_at is not None and site not in self._has_to_ask and not self.must_stop_first
        if sum(host.server.writable for host in site.hosts) > 1 or (site.partner.writes and not may_overlap):
            self.violated("two servers accept writes", f"the second one at {site.name}")

    def _check_repository(self, site, server):
        requested_at, timelines = self._archived.pop(site, (0.0, {}))
        if not server.switches or self._repository.silent_until >= requested_at:
            return
        timeline, left_at = server.switches[-1]
        if timeline in timelines and (missing := len(timelines[timeline].wal) - left_at) > 0:
            self.violated("a promotion ignores the repository", f"{server.name} lacks {missing} archived commits")

    def _look(self):
        self._world.at(_EVERY, self._look)
        if self._promoted_at is None or self._world.now < max(self.faults_until, self._promoted_at) + STOPS_WITHIN:
            return
        if all(site.writes for site in self._sites):
            self.violated("two servers accept writes", "although the sites are in contact")
        elif agree(self._sites):
            self._promoted_at = None
            self._has_to_ask.clear()
            self._declared_partner_lost.clear()
            self._archived.clear()

    def finish(self):
        record = self._world.record
        for event in record.events:
            if isinstance(event, UnexpectedError):
                self.violated("an unexpected error", str(event))
        timelines = [each.timeline for each in record.events if isinstance(each, WritesBegan) and each.how == "promoted"]
        if len(set(timelines)) < len(timelines):
            self.violated("a timeline was opened twice", str(timelines))
        servers = self._world.servers.values()
        current = [each.wal for each in servers if each.writable]
        kept = [log for each in servers for log in (each.wal, *each.kept_logs)] if self._was_forced else []
        present = set().union(*current, *kept)
        if current and (lost := [each for each in record.acknowledged if each[1] not in present]):
            self.violated("acknowledged commits are lost", f"{len(lost)}, the first: {lost[0]}")


def agree(sites):
    """Returns whether both sites have stored the same term, and no change of roles is under way."""
    pairs = [site.pair for site in sites]
    return all(pairs) and pairs[0].term == pairs[1].term and all(pair.step is Step.SETTLED for pair in pairs)
