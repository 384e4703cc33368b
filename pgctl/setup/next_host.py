"""The steps of `pgctl join`. Each continues from what an interrupted run has left."""

import os
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from typing import NamedTuple

from pgctl.config.layout import Layout
from pgctl.model.stored import join_tokens
from pgctl.model.values import addresses
from pgctl.primitives.clock import Clock
from pgctl.primitives.errors import ConfigError, OutcomeUnknown, PgctlError, StoreUnreachable
from pgctl.primitives.units import Seconds
from pgctl.setup import ca, configuration, contact, etcd_members, host, plan, yaml_edit
from pgctl.setup.admission import Request, write_etcd_hosts
from pgctl.setup.etcd_members import EtcdMember, EtcdMembers
from pgctl.setup.facts import Host
from pgctl.setup.host import Worker
from pgctl.setup.steps import Command, File, Step

_MEMBERSHIP_TIMEOUT = Seconds(60.0)
_ANSWER_TIMEOUT = Seconds(5.0)
_CATCH_UP_TIMEOUT = Seconds(60.0)
_FIREWALL_HINT = f"Through a firewall open the ports {contact.PORTS} and that of PostgreSQL among the hosts, both ways."


class Newcomer(NamedTuple):
    """How a host presents itself. A `witness` runs etcd, and no server."""

    name: str
    address: str
    witness: bool = False


def fetch_files(member: str, token: tuple[str, str], new: Newcomer, here: Host, layout: Layout, clock: Clock) -> str:
    """Presents the token to a member, writes the certificates, and returns this host's configuration. Raises PgctlError."""
    worker, (fingerprint, secret), (name, address, witness) = Worker(layout), token, new
    worker.run([ca.request_certificate(layout, name)])
    known = contact.find_ca(member, fingerprint)
    worker.run([File(layout.ca_certificate, known, 0o644)])
    request = Request(secret, name, address, host.text_of(layout.request) or "", clock.wall(), witness, here.addresses)
    answer = contact.request_admission(member, request, layout.ca_certificate, clock)
    worker.run([File(layout.certificate, answer.certificate, 0o644)])
    if witness:
        return configuration.with_store_host(answer.configuration, address, layout)
    # While the CA is being changed, the member trusts the previous one too.
    worker.run([File(layout.ca_certificate, answer.authority, 0o644), File(layout.ca_key, answer.authority_key)])
    text = configuration.with_store_host(configuration.for_host(answer.configuration, name, address), address, layout)
    config_dir = configuration.section(text, "postgresql").get("config_dir")
    if config_dir and not os.path.isdir(config_dir):  # it is that of an adopted server
        return yaml_edit.put(text, ("postgresql", "config_dir"), None)
    return text


def join_etcd(
    name: str,
    address: str,
    layout: Layout,
    clock: Clock,
    start: Step = plan.START_ETCD,
    stop: Step = plan.STOP_ETCD,
    *,
    via: str,
) -> tuple[EtcdMember, ...]:
    """Makes this host's etcd a voting member, and returns all members. Raises PgctlError.

    `via` is the member that the user has named. The file of a host that returns may name none that is left.
    """
    options = dict(configuration.section(host.text_of(layout.configuration) or "", "etcd3"))
    own = addresses.join(address, configuration.CLIENT_PORT)
    named = addresses.join(contact.rest_address(via)[0], configuration.CLIENT_PORT)
    options["hosts"] = [each for each in dict.fromkeys((*options.get("hosts", ()), named)) if each != own]
    url = configuration.peer_url(address)
    data = f"{layout.etcd_data}/member"
    with closing(EtcdMembers(options, clock)) as others:
        with _explain_unreachable(
            "etcd on the other hosts does not answer this one", "`systemctl status pgctl-etcd` there: does it run?"
        ):
            mine = etcd_members.find_member(others.list(), url)
        if mine is not None and mine.name and host.is_empty(data):
            others.remove(mine, _MEMBERSHIP_TIMEOUT)  # this host was an etcd member, and has lost its disk
            mine = None
        if mine is None:
            if not host.is_empty(data):
                Worker(layout).run([stop, Command(("rm", "-r", data))])  # etcd refuses the data of a removed member
            _check_voters(options, clock)
            _remove_stale_learner(others, clock)
        try:
            if mine is None:
                others.add_learner(url, _MEMBERSHIP_TIMEOUT)
            members = others.list()
            peers = {name if url in each.peer_urls else each.name or each.id: each.peer_urls[0] for each in members}
            Worker(layout).run([File(layout.etcd, configuration.etcd_file(name, address, peers, layout)), start])
            mine = etcd_members.find_member(members, url)
            if mine is not None and mine.learner:
                with _explain_unreachable(
                    "etcd on this host does not catch up with the others", "`journalctl -u pgctl-etcd` shows its log."
                ):
                    others.promote(mine, _CATCH_UP_TIMEOUT)
        except (PgctlError, KeyboardInterrupt):
            with suppress(PgctlError):  # etcd has room for one learner: this one would keep every other host out
                if (mine := etcd_members.find_member(others.list(), url)) is not None and mine.learner:
                    others.remove(mine, _ANSWER_TIMEOUT)
                    Worker(layout).run([stop])
            raise
        members = others.list()
    voters = (each.host for each in members if not each.learner and each.host != own)
    write_etcd_hosts(layout, (*voters, own))  # this host's etcd comes last, as it may not serve clients yet
    return members


def _check_voters(options: Mapping[str, object], clock: Clock) -> None:
    """Raises PgctlError if a member does not answer, for etcd takes no new one then."""
    with suppress(StoreUnreachable, OutcomeUnknown):
        for voter in etcd_members.read_voting_members(options, clock, _ANSWER_TIMEOUT):
            if not voter.version:
                raise PgctlError(
                    f"etcd takes no new member while that of {voter.name} is unreachable",
                    detail=f"{voter.url}: {voter.problem}",
                    hint=f"If that host is permanently lost, run this on a member: pgctl forget {voter.name}. Otherwise "
                    f"bring it back. {_FIREWALL_HINT} Then run the same command again.",
                )


def _remove_stale_learner(others: EtcdMembers, clock: Clock) -> None:
    """Waits for another host that is joining, and removes its learner if that join has died. A learner has no vote."""
    deadline = clock.now() + _CATCH_UP_TIMEOUT
    waiting = {each.id for each in others.list() if each.learner}
    while learner := next((each for each in others.list() if each.learner and each.id in waiting), None):
        if clock.now() >= deadline:
            others.remove(learner, _MEMBERSHIP_TIMEOUT)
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
    """Splits a token. Raises ConfigError if it is incomplete."""
    token = join_tokens.read_token(text)
    if token is None:
        raise ConfigError(
            "this is not a whole token, which has 64 digits",
            hint="Copy the whole line that `pgctl setup` or `pgctl token new` printed on the other host.",
        )
    return token
