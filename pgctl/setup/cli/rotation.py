"""Leads all members through a change of the passwords or the CA. `setup.rotation` says why its order is safe."""

import secrets
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from typing import Any

from pgctl.cli import session
from pgctl.cli.context import CommandContext, local_user
from pgctl.cli.operations import member_operations
from pgctl.cli.operations.member_operations import MemberResult
from pgctl.config import load
from pgctl.model.members.member import Member
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses, pg_syntax
from pgctl.primitives.errors import PgctlError, RequestRefused
from pgctl.primitives.units import Seconds
from pgctl.rest.client import ApiCall, MemberClient
from pgctl.setup import ca, configuration, etcd_members, host, operations
from pgctl.setup.cli import hosts
from pgctl.setup.operations import Rotate
from pgctl.setup.rotation import authority, passwords, presented, progress
from pgctl.setup.rotation.presented import Listener
from pgctl.setup.rotation.progress import Progress, Secret, Step

_TIMEOUTS = {Step.REPORT: 45.0, Step.TAKE: 35.0, Step.SPREAD: 45.0, Step.USE: 45.0, Step.FINISH: 125.0}
"""Seconds. A report waits for the step that an interrupted run has left running."""
_ANSWER_WITHIN, _REPLAYED_WITHIN, _PAUSE = Seconds(5.0), 30.0, Seconds(0.5)
_LOST = "Bring that host back, or if it is permanently lost: pgctl forget {}."


class Rotation:
    """One run. All methods raise PgctlError."""

    def __init__(self, context: CommandContext, secret: Secret) -> None:
        """Asks every member how far it is, and changes nothing."""
        self._context = context
        self._secret = secret
        self._mark = ""
        self.cluster = context.read_cluster()
        self.members = {str(each.name): each for each in _of_both_sites(self.cluster)}
        _check(self.cluster, secret)
        for status in member_operations.ask_status(context, tuple(self.members.values())):
            if not status.answered:
                hint = _LOST.format(status.name)
                why = status.problem if self.members[status.name].api_url else "its agent does not report to the DCS"
                raise RequestRefused(f"{status.name} is unreachable", detail=why, hint=hint)
        self._found = self._ask(Step.REPORT, *self.members)
        self.holder = progress.source_of_unfinished_change(self._found)
        """The member that has the secret of an unfinished change."""
        self._partner_voters: Sequence[EtcdStatus] = ()
        self._voters()

    def has(self, mark: str) -> bool:
        """Whether this is the secret of the unfinished change or, without one, that of all members."""
        return all(each.mark == mark for name, each in self._found.items() if self.holder in (None, name))

    def run(self, make: Callable[[], object]) -> None:
        """`make` returns the new secret, and is not called to finish a change."""
        first = self.holder or next(iter(self.members))
        self._context.hint_if_interrupted = f"A change that is half done is safe, but cannot be withdrawn. {hosts.CONTINUE}"
        if self.holder is None:
            self._found |= self._ask(Step.TAKE, first, new=make(), replaces=self._found[first].mark)
        self._mark = self._found[first].mark
        try:
            self._spread(first)
            for name in self._change_roles() if self._secret is Secret.PASSWORDS else self._change_certificates():
                self._context.print_status(f"{name} drops the old one")
                self._ask(Step.FINISH, name)
                self._context.print_message(f"{name} no longer accepts the old {self._noun}.")
        except PgctlError as error:
            error.hint = f"{error.hint} The change is half done, which is safe. {hosts.CONTINUE}".strip()
            raise

    @property
    def _noun(self) -> str:
        return "passwords" if self._secret is Secret.PASSWORDS else "CA"

    def _spread(self, first: str) -> None:
        """Also to those that have it, the holder included: a run may have stopped between their file and their reload."""
        for name in self.members:
            self._context.print_status(f"{name} takes the new {self._noun}")
            self._ask(Step.SPREAD, first, to=name)
            self._context.print_message(f"{name} accepts the old and the new {self._noun}.")

    def _check_members(self) -> None:
        """A host that has joined meanwhile may have the old secret only."""
        self.cluster = self._context.read_cluster()
        if new := {each.name for each in _of_both_sites(self.cluster)} - self.members.keys():
            raise PgctlError(f"{', '.join(sorted(new))} has joined meanwhile")

    def _change_roles(self) -> Sequence[str]:
        """Returns the members once each one's server knows the new passwords, without which its agent would be shut out."""
        self._check_members()
        text = host.required_text(hosts.LAYOUT.configuration)
        if passwords.progress(text).mark != self._mark:
            raise PgctlError(f"{hosts.LAYOUT.configuration} does not have the new passwords")
        roles = {each.username: each for each in passwords.accounts(text) if each.is_role}
        own = self._context.configuration().superuser[0]
        tls = session.host_certificate(self._context)
        new = session.Login(own, roles[own].password, "postgres", tls)
        either = session.Login(own, roles[own].previous or roles[own].password, "postgres", tls, fallback=new)
        with session.Session.open_internal(*_place(self.cluster.leader_member), either, "postgres") as opened:
            hashes = {pg_syntax.quoted(name): opened.password_hash(each.password) for name, each in roles.items()}
            opened.run("set log_statement = none; set log_min_duration_statement = -1; set log_min_error_statement = panic")
            opened.run("; ".join(f"alter role {name} password '{each}'" for name, each in hashes.items()), _REPLAYED_WITHIN)
        self._ask(Step.USE, *self.members)
        self._context.print_message(f"These roles have their new passwords now: {', '.join(roles)}.")
        for member in self.members.values():
            self._await_login(member, new)
        return tuple(self.members)

    def _await_login(self, member: Member, login: session.Login) -> None:
        deadline = self._context.deadline(_REPLAYED_WITHIN)
        while True:
            try:
                with session.Session(*_place(member), login):
                    return
            except session.SqlError as error:
                if self._context.clock.now() > deadline:
                    hint = "It must run, and replay the change: `pgctl list` shows its lag."
                    message = f"the server of {member.name} does not accept the new passwords"
                    raise PgctlError(message, detail=error.message, hint=hint) from error
            self._context.print_status(f"{member.name} replays the change")
            self._context.clock.sleep(_PAUSE)

    def _change_certificates(self) -> Sequence[str]:
        """Returns the members once nobody presents an old certificate. That with etcd's leader comes last."""
        self._context.print_status("the servers and proxies load their new certificates")
        self._ask(Step.USE, *self.members)
        self._check_members()
        voters = self._voters()
        for witness in (each for each in voters if each.name not in self.members):
            self._check_witness(witness.name, witness.url)
        leaders = {each.name for each in voters if each.leads}
        return sorted(self.members, key=lambda name: name in leaders)

    def _voters(self) -> Sequence[EtcdStatus]:
        """The members of the etcd that a change of the CA restarts. Raises RequestRefused unless all are healthy."""
        options = self._context.own_etcd if self._secret is Secret.CA else None
        voters = etcd_members.read_voting_members(options, self._context.clock, _ANSWER_WITHIN) if options else ()
        places = filter(None, (addresses.host_port(each.api_url or "") for each in self.cluster.partner_members))
        if options and (of_partner := [addresses.join(place[0], configuration.CLIENT_PORT) for place in places]):
            at_partner = {**options, "hosts": of_partner}
            self._partner_voters = etcd_members.read_voting_members(at_partner, self._context.clock, _ANSWER_WITHIN)
        voters = (*voters, *self._partner_voters)
        for each in voters:
            if each.problem:
                raise RequestRefused(
                    f"etcd on {each.name} is unreachable", detail=each.problem, hint=_LOST.format(each.name)
                )
        return voters

    def _check_witness(self, name: str, url: str) -> None:
        place = addresses.host_port(url) or ("", configuration.CLIENT_PORT)
        try:
            shown = presented.read_certificate(Listener(name, *place), hosts.LAYOUT) or ""
        except OSError as error:
            raise PgctlError(f"etcd on {name} is unreachable", detail=str(error)) from error
        if not ca.is_issued_by(shown, authority.read_anchor(hosts.LAYOUT)):
            if any(each.name == name for each in self._partner_voters):  # it has to ask a member of its own cluster
                hint = (
                    f"Run `pgctl token new` in its cluster, and on {name} `pgctl rotate ca --witness HOST TOKEN` with that."
                )
                raise PgctlError(f"the witness {name} has no agent that could get its new certificate", hint=hint)
            member, token = hosts.new_token(self._context).split()[-2:]
            hint = f"Run this on {name}: `pgctl rotate ca --witness {member} {token}`."
            raise PgctlError(f"the witness {name} has no agent that could get its new certificate", hint=hint)

    def _ask(self, step: Step, *names: str, **more: Any) -> dict[str, Progress]:
        """Asks these members at once. The login is read each time, as this host's file is among those that change."""
        request = Rotate(self._secret, self._mark, **more)
        calls = [ApiCall.for_operation(self.members[name], operations.ROTATE[step], request) for name in names]
        ctl = load.load_agent_file(hosts.LAYOUT.configuration).ctl
        with closing(MemberClient(ctl, clock=self._context.clock, requester=local_user())) as client:
            answers = client.call_all(calls, budget=self._context.budget(_TIMEOUTS[step]))
        return {each.call.name: _progress(step, member_operations.read_answer(each)) for each in answers}


def _of_both_sites(cluster: Cluster) -> list[Member]:
    """Returns the members, and after them those of the standby cluster, which has the same CA and passwords."""
    own = sorted(membership.with_silent(cluster), key=lambda member: member.name)
    return own + sorted(cluster.partner_members, key=lambda member: member.name)


def _progress(step: Step, result: MemberResult) -> Progress:
    if answer := result.read(operations.ROTATE[step]):
        return answer
    if result.is_unsupported:
        hint = "Install this release on every host, and run `pgctl upgrade`."
        raise RequestRefused(f"the agent of {result.member} is too old for this", hint=hint)
    if result.status is None:
        raise PgctlError(f"{result.member} is unreachable", detail=result.text, hint=_LOST.format(result.member))
    raise PgctlError(f"{result.member}: {result.failure}", hint=result.failure.hint)


def _check(cluster: Cluster, secret: Secret) -> None:
    if cluster.settings.pause:
        raise RequestRefused("no secret is changed in maintenance mode", hint="Use `pgctl resume` or `pgctl start` first.")
    if cluster.leader_member is None:
        raise RequestRefused(f"{cluster.scope} has no leader", hint="`pgctl explain` says why.")
    if cluster.settings.pair is not None and not cluster.settings.pair.is_primary:
        hint = f"Run this on a member of {cluster.settings.pair.partner}: it changes both clusters."
        raise RequestRefused("a standby cluster has the passwords and the CA of its primary cluster", hint=hint)
    if secret is Secret.PASSWORDS and cluster.settings.standby_cluster:
        hint = "Change them there, and here by hand: docs/how-to/secrets.md."
        raise RequestRefused("a standby cluster has the roles of its primary cluster", hint=hint)


def _place(member: Member | None) -> tuple[str, int]:
    place = addresses.host_port(member.conn_url or "") if member else None
    if place is None:
        raise PgctlError(f"the server of {member.name if member else 'the leader'} has no known address")
    return place


def new_passwords() -> Mapping[str, str]:
    return passwords.generate(host.required_text(hosts.LAYOUT.configuration), lambda: secrets.token_urlsafe(24))
