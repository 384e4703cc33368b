"""Takes all members through a rotation, which is a change of the cluster's passwords or of its CA.

The command requests these steps from the members' agents, and each step may be repeated:

1. REPORT: each member says which secret it has, and whether it is in the middle of a rotation.
2. TAKE: one member, the *source*, receives the new secret, and accepts it in addition to the old one.
3. SPREAD: the source sends the new secret to each member, which then accepts both too.
4. USE: all members use the new secret.
5. FINISH: each member drops the old secret.

So no member uses a secret that another one would refuse. A *mark* is a hash that identifies a secret without revealing it.
The *partner* is the paired standby cluster at a second site, which shares the secrets. A *witness* is a host that runs only
etcd, and a *voter* is an etcd member that counts for the quorum.
"""

import secrets
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from pgctl.cli import session
from pgctl.cli.changes.record import Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.procedures import member_operations
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.model.members.member import Member
from pgctl.model.overview import acting_leader
from pgctl.model.reports.etcd_status import EtcdStatus
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.model.values import addresses, pg_syntax
from pgctl.primitives.errors import OutcomeUnknown, PgctlError, RequestRefused, TimeIsUp
from pgctl.primitives.units import Seconds
from pgctl.rest.calls import ApiCall
from pgctl.setup import operations
from pgctl.setup.certificates import ca
from pgctl.setup.cli import hosts
from pgctl.setup.etcd import etcd_members
from pgctl.setup.files import configuration
from pgctl.setup.operations import Rotate
from pgctl.setup.rotation import authority, passwords, presented, progress
from pgctl.setup.rotation.presented import Listener
from pgctl.setup.rotation.progress import Progress, Secret, Step
from pgctl.setup.system import host

_TIMEOUTS = {Step.REPORT: 45.0, Step.TAKE: 35.0, Step.SPREAD: 45.0, Step.USE: 45.0, Step.FINISH: 125.0}
"""The seconds that each step may take. REPORT may have to wait for a step that an interrupted run has left running."""
_ANSWER_WITHIN = Seconds(5.0)
_REPLAYED_WITHIN = 30.0
_MARK_DIGITS = 12
_DISABLE_STATEMENT_LOG = "set log_statement = none; set log_min_duration_statement = -1; set log_min_error_statement = panic"
"""Precedes a statement with a password's hash, which must not be in the server's log."""


class Rotation:
    """One run of `pgctl rotate`, which starts a rotation or finishes an interrupted one. All methods raise PgctlError."""

    def __init__(self, context: CommandContext, secret: Secret) -> None:
        """Checks that a rotation is possible, and asks every member for its progress. It changes nothing."""
        self._context = context
        self._secret = secret
        self._mark = ""
        """The mark of the new secret; empty until `run` knows it."""
        self.cluster = context.read_cluster()
        self.members = {str(member.name): member for member in _members_of_both_sites(self.cluster)}
        self._partner_voters: Sequence[EtcdStatus] = ()
        """The voters of the partner's etcd, as `_read_healthy_voters` last read them."""
        _check_rotation_allowed(self.cluster, secret)
        self._require_all_reachable()
        self._progress_by_member = self._request_step(Step.REPORT, *self.members)
        self.unfinished_on = progress.source_of_unfinished_change(self._progress_by_member)
        """A member that has the new secret of an unfinished rotation; None if no rotation is unfinished."""
        self._read_healthy_voters()

    def _require_all_reachable(self) -> None:
        for status in member_operations.ask_status(self._context, tuple(self.members.values())):
            if not status.answered:
                hint = self._lost_host_hint(status.name)
                reason = status.problem if self.members[status.name].api_url else "its agent does not report to the DCS"
                raise RequestRefused(f"{status.name} is unreachable", detail=reason, hint=hint)

    def _lost_host_hint(self, name: str) -> str:
        """Returns what to do about an unreachable host. Only its own cluster can forget it."""
        pair = self.cluster.settings.pair
        if pair is None or name not in (*pair.members, *(voter.name for voter in self._partner_voters)):
            return f"Bring that host back, or if it is permanently lost: pgctl forget {name}."
        hint = f"Bring that host of {pair.partner} back. If all of {pair.partner} is permanently lost, run `pgctl unpair`."
        if any(other != name for other in pair.members):
            return f"{hint} If only {name} is, run `pgctl forget {name}` on another member of {pair.partner}."
        return hint

    @property
    def premises(self) -> dict[str, str]:
        """What the members have reported, and on which the consent to this rotation rests."""
        marks = sorted({report.mark[:_MARK_DIGITS] for report in self._progress_by_member.values()})
        return {"the list of members": ", ".join(self.members), "the hash of the newest secret": ", ".join(marks)}

    def has_secret(self, mark: str) -> bool:
        """Returns whether the cluster has the secret with this mark, or is in the middle of changing to it."""
        if self.unfinished_on is not None:
            return self._progress_by_member[self.unfinished_on].mark == mark
        return all(report.mark == mark for report in self._progress_by_member.values())

    def run(self, make_secret: Callable[[], object]) -> None:
        """Carries out the rotation. `make_secret` returns the new secret, and is not called to finish an earlier one."""
        with self._context.outbox.carrying_out(f"the change of the {self._secret_in_words}"):
            self._run(make_secret)

    def _run(self, make_secret: Callable[[], object]) -> None:
        source = self.unfinished_on or next(iter(self.members))
        if self.unfinished_on is None:
            # With `replaces` the source refuses if its secret has changed since its report. So of two rotations that begin
            # at the same time, one is refused.
            self._progress_by_member |= self._request_step(
                Step.TAKE, source, new=make_secret(), replaces=self._progress_by_member[source].mark
            )
        self._mark = self._progress_by_member[source].mark
        try:
            self._spread(source)
            finish_order = self._change_roles() if self._secret is Secret.PASSWORDS else self._change_certificates()
            for name in finish_order:
                self._context.print_status(f"{name} drops the old one")
                self._request_step(Step.FINISH, name)
                self._context.print_message(f"{name} no longer accepts the old {self._secret_in_words}.")
        except TimeIsUp:
            raise
        except PgctlError as error:
            error.hint = f"{error.hint} The change is half done, which is safe. {hosts.CONTINUE}".strip()
            raise

    @property
    def _secret_in_words(self) -> str:
        return "passwords" if self._secret is Secret.PASSWORDS else "CA"

    def _spread(self, source: str) -> None:
        """Has the member `source` send the new secret to every member.

        That includes members that already have it, and `source` itself, because an earlier run may have stopped after a
        member wrote its file and before it reloaded.
        """
        for name in self.members:
            self._context.print_status(f"{name} takes the new {self._secret_in_words}")
            self._request_step(Step.SPREAD, source, to=name)
            self._context.print_message(f"{name} accepts the old and the new {self._secret_in_words}.")

    def _refuse_new_members(self) -> None:
        """Raises PgctlError if a host has joined since the run began, because that host may have only the old secret."""
        self.cluster = self._context.read_cluster()
        if new_names := {member.name for member in _members_of_both_sites(self.cluster)} - self.members.keys():
            raise PgctlError(f"{', '.join(sorted(new_names))} has joined meanwhile")

    def _change_roles(self) -> Sequence[str]:
        """Changes the roles' passwords on the primary, and returns the members' names once every server accepts them.

        An agent that dropped the old password before its server had replayed the change could no longer log in.
        """
        self._refuse_new_members()
        config_text = host.required_text(hosts.LAYOUT.configuration)
        if passwords.progress(config_text).mark != self._mark:
            raise PgctlError(f"{hosts.LAYOUT.configuration} does not have the new passwords")
        roles = {account.username: account for account in passwords.accounts(config_text) if account.is_role}
        superuser, _ = self._context.configuration().superuser
        tls = session.host_certificate(self._context)
        new_login = session.Login(superuser, roles[superuser].password, "postgres", tls)
        # An interrupted run may have changed the role already, so the new password is tried if the old one fails.
        old_or_new_login = session.Login(
            superuser, roles[superuser].previous or roles[superuser].password, "postgres", tls, fallback=new_login
        )
        primary_address = _server_address(self.cluster.leader_member)
        _alter_roles(
            self._context, primary_address, old_or_new_login, {name: account.password for name, account in roles.items()}
        )
        self._request_step(Step.USE, *self.members)
        self._context.print_message(f"These roles have their new passwords now: {', '.join(roles)}.")
        for member in self.members.values():
            self._await_login(member, new_login)
        return tuple(self.members)

    def _await_login(self, member: Member, login: session.Login) -> None:
        def attempt() -> None:
            with session.Session(*_server_address(member), login):
                pass

        self._context.print_status(f"{member.name} replays the change")
        try:
            hosts.retry(self._context, attempt, _REPLAYED_WITHIN, (session.SqlError,))
        except session.SqlError as error:
            hint = "It must run, and replay the change: `pgctl list` shows its lag."
            message = f"the server of {member.name} does not accept the new passwords"
            raise PgctlError(message, detail=error.message, hint=hint) from error

    def _change_certificates(self) -> Sequence[str]:
        """Has all members use their new certificates, and checks that the witnesses have theirs.

        Returns the members' names in the order in which they drop the old CA: the host of etcd's leader comes last.
        """
        self._context.print_status("the servers and proxies load their new certificates")
        self._request_step(Step.USE, *self.members)
        self._refuse_new_members()
        voters = self._read_healthy_voters()
        for witness in (voter for voter in voters if voter.name not in self.members):
            self._check_witness(witness.name, witness.url)
        etcd_leaders = {voter.name for voter in voters if voter.leads}
        return sorted(self.members, key=lambda name: name in etcd_leaders)  # False sorts first

    def _read_healthy_voters(self) -> Sequence[EtcdStatus]:
        """Returns the etcd members that a change of the CA restarts, including those of a paired standby cluster.

        There are none for a change of the passwords, or with a DCS that `setup` has not made. The partner's members are
        also stored in `_partner_voters`. Raises RequestRefused unless all are healthy.
        """
        options = self._context.own_etcd if self._secret is Secret.CA else None
        voters = etcd_members.read_voting_members(options, self._context.clock, _ANSWER_WITHIN) if options else ()
        # The partner's etcd runs on the hosts of its agents, so their REST addresses lead to it.
        partner_apis = filter(None, (addresses.host_port(member.api_url or "") for member in self.cluster.partner_members))
        partner_hosts = [addresses.join(address, configuration.CLIENT_PORT) for address, _ in partner_apis]
        if options and partner_hosts:
            partner_options = {**options, "hosts": partner_hosts}
            self._partner_voters = etcd_members.read_voting_members(partner_options, self._context.clock, _ANSWER_WITHIN)
        voters = (*voters, *self._partner_voters)
        for voter in voters:
            if voter.problem:
                raise RequestRefused(
                    f"etcd on {voter.name} is unreachable", detail=voter.problem, hint=self._lost_host_hint(voter.name)
                )
        return voters

    def _check_witness(self, name: str, url: str) -> None:
        """Raises PgctlError, with the command that fixes it, unless the witness presents a certificate of the new CA."""
        host_and_port = addresses.host_port(url) or ("", configuration.CLIENT_PORT)
        try:
            certificate = presented.read_certificate(Listener(name, *host_and_port), hosts.LAYOUT) or ""
        except OSError as error:
            raise PgctlError(f"etcd on {name} is unreachable", detail=str(error)) from error
        if ca.is_issued_by(certificate, authority.read_anchor(hosts.LAYOUT)):
            return
        if any(voter.name == name for voter in self._partner_voters):  # it has to ask a member of its own cluster
            hint = f"Run `pgctl token new` in its cluster, and on {name} `pgctl rotate ca --witness HOST TOKEN` with that."
        else:
            *_, member, token = hosts.create_join_command(self._context).split()  # pgctl join HOST TOKEN
            hint = f"Run this on {name}: `pgctl rotate ca --witness {member} {token}`."
        raise PgctlError(f"the witness {name} has no agent that could get its new certificate", hint=hint)

    def _request_step(self, step: Step, *names: str, **request_fields: Any) -> dict[str, Progress]:
        """Requests a step from these members in parallel, and returns the progress of each.

        The REST login is read again for each request, because the rotation changes this host's configuration too.
        """
        request = Rotate(self._secret, self._mark, **request_fields)
        calls = [ApiCall.for_operation(self.members[name], operations.ROTATE[step], request) for name in names]
        self._context.reopen()
        answers = self._context.client.call_all(calls, budget=self._context.budget(_TIMEOUTS[step]))
        results = {answer.call.name: member_operations.read_answer(answer) for answer in answers}
        return {name: _parse_progress(step, result, self._lost_host_hint(name)) for name, result in results.items()}


def _alter_roles(
    context: CommandContext, primary_address: tuple[str, int], login: session.Login, password_by_role: Mapping[str, str]
) -> None:
    """Sets the roles' passwords on the primary. Only their hashes are sent, and the server logs none of them."""
    with session.Session.open_internal(*primary_address, login, "postgres") as connection:
        hashes = {pg_syntax.quoted(name): connection.password_hash(password) for name, password in password_by_role.items()}
        statements = "; ".join(f"alter role {name} password '{hashed}'" for name, hashed in hashes.items())
        connection.run(_DISABLE_STATEMENT_LOG)
        connection.run_change(context.outbox, statements, context.budget(_REPLAYED_WITHIN))


def _members_of_both_sites(cluster: Cluster) -> list[Member]:
    """Returns the members, and after them those of the standby cluster, which has the same CA and passwords."""
    local_members = sorted(membership.with_silent(cluster), key=lambda member: member.name)
    return local_members + sorted(cluster.partner_members, key=lambda member: member.name)


def _parse_progress(step: Step, result: MemberResult, lost_host_hint: str) -> Progress:
    """Returns the progress that a member has reported. Raises PgctlError if the request failed."""
    if answer := result.read(operations.ROTATE[step]):
        return answer
    if result.is_unsupported:
        hint = "Install this release on every host, and run `pgctl upgrade`."
        raise RequestRefused(f"the agent of {result.member} is too old for this", hint=hint)
    if result.outcome is Outcome.UNKNOWN:
        raise OutcomeUnknown(f"{result.member} has not confirmed the step {step}", detail=result.text)
    if result.status is None:
        raise PgctlError(f"{result.member} is unreachable", detail=result.text, hint=lost_host_hint)
    raise PgctlError(f"{result.member}: {result.failure}", hint=result.failure.hint)


def _check_rotation_allowed(cluster: Cluster, secret: Secret) -> None:
    """Raises RequestRefused if the cluster's state or role rules out a rotation of this secret."""
    if cluster.settings.pause:
        raise RequestRefused("no secret is changed in maintenance mode", hint="Use `pgctl resume` or `pgctl start` first.")
    acting_leader.require_dcs(cluster)
    if cluster.leader_member is None:
        raise RequestRefused(f"{cluster.scope} has no leader", hint="`pgctl explain` says why.")
    if cluster.settings.pair is not None and not cluster.settings.pair.is_primary:
        hint = f"Run this on a member of {cluster.settings.pair.partner}: it changes both clusters."
        raise RequestRefused("a standby cluster has the passwords and the CA of its primary cluster", hint=hint)
    if secret is Secret.PASSWORDS and cluster.settings.standby_cluster:
        hint = "Change them there, and here by hand: docs/how-to/secrets.md."
        raise RequestRefused("a standby cluster has the roles of its primary cluster", hint=hint)


def _server_address(member: Member | None) -> tuple[str, int]:
    host_and_port = addresses.host_port(member.conn_url or "") if member else None
    if host_and_port is None:
        raise PgctlError(f"the server of {member.name if member else 'the leader'} has no known address")
    return host_and_port


def new_passwords() -> Mapping[str, str]:
    return passwords.generate(host.required_text(hosts.LAYOUT.configuration), lambda: secrets.token_urlsafe(24))
