"""The two parts of `pgctl join` that involve other hosts: fetching the files from a member, and joining etcd.

Each continues from what an interrupted run has left. A host joins etcd as a *learner*, which replicates the data but has no
vote, and is promoted to a voting member once it has caught up.
"""

import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from typing import Any, NamedTuple

from pgctl.config import load
from pgctl.config.layout import Layout
from pgctl.dcs import factory
from pgctl.model.stored import join_tokens
from pgctl.model.values import addresses
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import ConfigError, OutcomeUnknown, PgctlError, StoreUnreachable
from pgctl.primitives.units import Seconds
from pgctl.setup.certificates import ca
from pgctl.setup.certificates.admission import Request, write_etcd_hosts
from pgctl.setup.etcd import etcd_members
from pgctl.setup.etcd.etcd_members import EtcdMember, EtcdMembers
from pgctl.setup.files import configuration, yaml_edit
from pgctl.setup.membership import contact
from pgctl.setup.planning import plan
from pgctl.setup.system import host
from pgctl.setup.system.facts import Host
from pgctl.setup.system.host import Worker
from pgctl.setup.system.outlet import THIS_HOST, UNRECORDED, Outlet
from pgctl.setup.system.steps import Command, File, Step

_MEMBERSHIP_TIMEOUT = Seconds(60.0)
"""How long a change of etcd's members is retried, for example while other hosts join."""
_ANSWER_TIMEOUT = Seconds(5.0)
_CATCH_UP_TIMEOUT = Seconds(60.0)
_FIREWALL_HINT = f"Through a firewall open the ports {contact.PORTS} and that of PostgreSQL among the hosts, both ways."


class Newcomer(NamedTuple):
    """The name and the address with which a host joins. A `witness` runs etcd, and no server."""

    name: str
    address: str
    witness: bool = False


def fetch_files(
    member: str, token: tuple[str, str], newcomer: Newcomer, this_host: Host, layout: Layout, clock: Clock, outlet: Outlet
) -> str:
    """Presents the token to a member, writes the certificates, and returns this host's configuration. Raises PgctlError."""
    worker = Worker(layout, outlet)
    fingerprint, secret = token
    name, address, witness = newcomer
    worker.run([ca.request_certificate(layout, name)])
    ca_certificate = contact.find_ca(member, fingerprint)
    worker.run([File(layout.ca_certificate, ca_certificate, 0o644)])
    request = Request(
        secret=secret,
        name=name,
        address=address,
        certificate=host.text_of(layout.request) or "",
        time=clock.wall(),
        witness=witness,
        also=this_host.addresses,
    )
    answer = contact.request_admission(member, request, layout.ca_certificate, clock, outlet)
    worker.run([File(layout.certificate, answer.certificate, 0o644)])
    if witness:
        return configuration.with_store_host(answer.configuration, address, layout)
    # While the CA is being changed, the member trusts the previous one too.
    worker.run([File(layout.ca_certificate, answer.authority, 0o644), File(layout.ca_key, answer.authority_key)])
    config_text = configuration.for_host(answer.configuration, name, address)
    config_text = configuration.with_store_host(config_text, address, layout)
    config_dir = configuration.section(config_text, "postgresql").get("config_dir")
    if config_dir and not os.path.isdir(config_dir):  # only the host of an adopted server has that directory
        return yaml_edit.put(config_text, ("postgresql", "config_dir"), None)
    return config_text


def refuse_other_cluster(member: str, token: tuple[str, str], config_text: str, layout: Layout, clock: Clock) -> None:
    """Raises ConfigError if this host's configuration is for another cluster than the member's. Raises PeerError.

    A join would take that configuration for the work of its own earlier run, and replace the data of this host's etcd.
    """
    fingerprint, _ = token
    scope, _ = configuration.scope_and_name(config_text)
    if contact.has_other_ca(member, fingerprint, host.text_of(layout.ca_certificate) or ""):
        difference = f"{member} has another CA"
    elif configuration.has_own_etcd(config_text, layout) and _lacks_own_cluster(member, layout, clock):
        difference = f"the etcd of {member} has no cluster {scope}"  # a standby cluster has the CA of its partner
    else:
        return
    raise ConfigError(
        f"this host belongs to another cluster already, which is called {scope}",
        detail=difference,
        hint="`pgctl list` shows that cluster. To give it up, run `pgctl leave`, and then the same command again.",
    )


def _lacks_own_cluster(member: str, layout: Layout, clock: Clock) -> bool:
    """Returns whether the member's etcd has answered, and has no key of this host's cluster."""
    section = load.load_agent_file(layout.configuration).store
    assert section is not None, "the file names the etcd of the hosts"
    section = section._replace(options={**section.options, "hosts": [_etcd_endpoint(member)]})
    with suppress(StoreUnreachable), closing(factory.open_store(section, clock)) as store:
        return not store.snapshot(budget=_ANSWER_TIMEOUT).items
    return False  # that etcd may need this host for its quorum, and `join_etcd` explains any other cause


def _etcd_endpoint(member: str) -> str:
    return addresses.join(contact.rest_address(member)[0], configuration.CLIENT_PORT)


def join_etcd(
    name: str,
    address: str,
    layout: Layout,
    clock: Clock,
    start: Step = plan.START_ETCD,
    stop: Step = plan.STOP_ETCD,
    *,
    via: str,
    outlet: Outlet = UNRECORDED,
) -> tuple[EtcdMember, ...]:
    """Makes this host's etcd a voting member, and returns all members. Raises PgctlError.

    `start` and `stop` are the steps that start and stop the local etcd. `via` is the member that the user has named. Its
    etcd is asked too, because on a host that rejoins, `etcd3.hosts` may list only hosts that have left since.

    The steps are:
    1. Find out whether an earlier run has already added this host to etcd's members.
    2. If not, delete any old data, make sure that etcd can take a learner, and add this host as one.
    3. Write etcd's configuration, start it, and promote it. If that fails, the learner is removed again.
    4. Write the voting members into `etcd3.hosts`.
    """
    own_endpoint = addresses.join(address, configuration.CLIENT_PORT)
    options = _options_for_other_hosts(layout, own_endpoint, via)
    peer_url = configuration.peer_url(address)
    member_dir = f"{layout.etcd_data}/member"
    worker = Worker(layout, outlet)
    with closing(EtcdMembers(options, clock, outlet)) as etcd:
        is_etcd_member = _keep_or_remove_earlier_membership(etcd, peer_url, member_dir)
        has_run = is_etcd_member and not host.is_empty(member_dir)  # etcd then ignores the members in its file
        if not is_etcd_member:
            if not host.is_empty(member_dir):
                worker.run([stop, Command(("rm", "-r", member_dir))])  # etcd refuses the data of a removed member
            _check_voters(options, clock)
            _remove_stale_learner(etcd, clock, outlet)
        try:
            if not is_etcd_member:
                etcd.add_learner(peer_url, _MEMBERSHIP_TIMEOUT)
            members = etcd.list()
            etcd_text = configuration.etcd_file(name, address, _peer_urls_by_name(members, name, peer_url), layout)
            worker.run([File(layout.etcd, etcd_text, keep=has_run), start])
            _promote_if_learner(etcd, etcd_members.find_member(members, peer_url))
        except BaseException:
            _remove_learner(options, clock, peer_url, layout, stop)
            raise
        members = etcd.list()
    other_voters = (member.host for member in members if not member.learner and member.host != own_endpoint)
    with outlet.sending(THIS_HOST):  # this host's etcd comes last, as it may not serve clients yet
        is_written = write_etcd_hosts(layout, (*other_voters, own_endpoint))
    if not is_written:
        outlet.discount()
    return members


def _options_for_other_hosts(layout: Layout, own_endpoint: str, via: str) -> dict[str, Any]:
    """Returns the section `etcd3` with the etcd of the member `via`, and without this host's, which may not run yet."""
    options = dict(configuration.section(host.text_of(layout.configuration) or "", "etcd3"))
    known_endpoints = dict.fromkeys((*options.get("hosts", ()), _etcd_endpoint(via)))
    options["hosts"] = [endpoint for endpoint in known_endpoints if endpoint != own_endpoint]
    return options


def _remove_learner(options: Mapping[str, object], clock: Clock, peer_url: str, layout: Layout, stop: Step) -> None:
    """Removes this host from etcd if it is still a learner, and stops its etcd. Errors are ignored.

    etcd has room for one learner, so this one would keep every other host out. This undoes the command's own
    work, so it is tried for a moment even after --timeout has expired.
    """
    deadline = clock.now() + _ANSWER_TIMEOUT
    outlet = Outlet(time_left=lambda: deadline - clock.now())
    with suppress(PgctlError), closing(EtcdMembers(options, clock, outlet)) as etcd:
        this_member = etcd_members.find_member(etcd.list(), peer_url)
        if this_member is not None and this_member.learner:
            etcd.remove(this_member, _ANSWER_TIMEOUT)
            Worker(layout).run([stop])


def _keep_or_remove_earlier_membership(etcd: EtcdMembers, peer_url: str, member_dir: str) -> bool:
    """Returns whether this host is still a member of etcd from an earlier run.

    A member that has run before and has lost its data cannot start again. It is removed from etcd, so that the host can join
    anew, and the result is False.
    """
    with _explain_unreachable(
        "etcd on the other hosts does not answer this one", "`systemctl status pgctl-etcd` there: does it run?"
    ):
        this_member = etcd_members.find_member(etcd.list(), peer_url)
    if this_member is None:
        return False
    has_started_before = bool(this_member.name)  # etcd learns a member's name at its first start
    if has_started_before and host.is_empty(member_dir):
        etcd.remove(this_member, _MEMBERSHIP_TIMEOUT)
        return False
    return True


def _peer_urls_by_name(members: Sequence[EtcdMember], own_name: str, own_peer_url: str) -> dict[str, str]:
    """Returns etcd's initial-cluster. Another member that has never started has no name yet, and is listed by its id."""
    peer_urls = {}
    for member in members:
        if own_peer_url in member.peer_urls:
            peer_urls[own_name] = member.peer_urls[0]
        else:
            peer_urls[member.name or member.id] = member.peer_urls[0]
    return peer_urls


def _promote_if_learner(etcd: EtcdMembers, member: EtcdMember | None) -> None:
    if member is not None and member.learner:
        with _explain_unreachable(
            "etcd on this host does not catch up with the others", "`journalctl -u pgctl-etcd` shows its log."
        ):
            etcd.promote(member, _CATCH_UP_TIMEOUT)


def _check_voters(options: Mapping[str, object], clock: Clock) -> None:
    """Raises PgctlError if a voting member does not answer, because etcd then accepts no new member."""
    with suppress(StoreUnreachable, OutcomeUnknown):
        for voter in etcd_members.read_voting_members(options, clock, _ANSWER_TIMEOUT):
            if not voter.version:  # only a member that has answered has a version
                raise PgctlError(
                    f"etcd takes no new member while that of {voter.name} is unreachable",
                    detail=f"{voter.url}: {voter.problem}",
                    hint=f"If that host is permanently lost, run this on a member: pgctl forget {voter.name}. Otherwise "
                    f"bring it back. {_FIREWALL_HINT} Then run the same command again.",
                )


def _remove_stale_learner(etcd: EtcdMembers, clock: Clock, outlet: Outlet) -> None:
    """Waits for another host that is joining, and removes its learner if it is not promoted in time.

    etcd has room for only one learner. Removing it is safe, because a learner has no vote. A learner that appears during
    the wait belongs to a later join, and is left alone.
    """
    deadline = clock.now() + _CATCH_UP_TIMEOUT
    learner_ids = {member.id for member in etcd.list() if member.learner}
    while learner := next((member for member in etcd.list() if member.learner and member.id in learner_ids), None):
        outlet.require_time("another host is joining etcd")
        if clock.now() >= deadline:
            etcd.remove(learner, _MEMBERSHIP_TIMEOUT)
        clock.sleep(Seconds(1.0))


@contextmanager
def _explain_unreachable(problem: str, advice: str) -> Iterator[None]:
    """Turns an unreachable etcd into a PgctlError with this `problem`, and a hint with this `advice`."""
    try:
        yield
    except StoreUnreachable as error:
        hint = f"{_FIREWALL_HINT} {advice} Then run the same command again."
        raise PgctlError(problem, detail=error.detail, hint=hint) from error


def read_token(text: str) -> tuple[str, str]:
    """Splits a token into the CA's fingerprint and the secret. Raises ConfigError if it is incomplete."""
    token = join_tokens.read_token(text)
    if token is None:
        raise ConfigError(
            "this is not a whole token, which has 64 digits",
            hint="Copy the whole line that `pgctl setup` or `pgctl token new` printed on the other host.",
        )
    return token
