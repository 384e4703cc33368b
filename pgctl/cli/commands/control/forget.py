"""`pgctl forget`: release everything that the cluster keeps for a permanently lost member.

The leader drops the member's replication slot. On hosts from `pgctl setup`, the command then also takes the member out of
the proxies, and out of the etcd that runs on the cluster's own hosts.
"""

from collections.abc import Mapping, Sequence

from pgctl.cli import options, own_hosts, target
from pgctl.cli.changes.record import Change, Outcome
from pgctl.cli.context import CommandContext
from pgctl.cli.doctor import dcs_poll, survey
from pgctl.cli.output.formats import CommandOutput
from pgctl.cli.procedures import consent, member_operations
from pgctl.cli.procedures.consent import Proposal
from pgctl.cli.procedures.member_operations import MemberResult
from pgctl.cli.procedures.procedure import TimeUp
from pgctl.cli.procedures.runner import Runner
from pgctl.model.members.member import slot_name
from pgctl.model.overview import acting_leader, agent_advice
from pgctl.model.overview.announcement import Announcement
from pgctl.model.reports.api_answers import ApiAnswer
from pgctl.model.stored import membership
from pgctl.model.stored.cluster import Cluster
from pgctl.primitives.errors import PgctlError, RequestRefused, UsageError
from pgctl.primitives.spelling import did_you_mean
from pgctl.rest import operations
from pgctl.rest.operations import Forget
from pgctl.verdict import reboot

_ANSWER_TIMEOUT = 3.0
_KEY_EXPIRY_MARGIN = 10.0
"""Seconds beyond the `ttl` within which every DCS deletes a member's key."""


@options.command("forget")
@options.cluster_and_members
@options.force
def forget(context: CommandContext, words: tuple[str, ...], force: bool) -> CommandOutput:
    """Forget a permanently lost member, and drop its replication slot.

    Without this command, the other servers keep the WAL that the member lacks for the time in `member_slots_ttl`. Stop its
    agent and its server first: the command refuses a member that it sees running. It ends when the leader keeps nothing
    for the member any more.
    """
    etcd_options = context.own_etcd  # None unless the DCS is the etcd of `pgctl setup`
    etcd_hosts = own_hosts.etcd_hosts()
    # The last word may name a host that runs only etcd, and so is not a member of the cluster.
    etcd_names = etcd_hosts.names(context, etcd_options) if etcd_options else set()
    named_etcd_members = etcd_names & set(words[-1:])
    cluster, typed_names = target.read_target(
        context, words, lambda cluster: known_names(cluster, words) | named_etcd_members | _names_in_history(cluster)
    )
    # Only the history tells a member that was forgotten from a misspelt name.
    gone = _names_in_history(cluster) - known_names(cluster, words) - etcd_names
    names = tuple(name for name in dict.fromkeys(typed_names) if name not in gone)
    results = [
        MemberResult(name, Outcome.ALREADY, sentence=f"{name} is forgotten already.")
        for name in sorted(gone.intersection(typed_names))
    ]
    is_etcd_member = bool(names) and named_etcd_members.issuperset(names)
    is_only_in_etcd = is_etcd_member and named_etcd_members.isdisjoint(known_names(cluster, words))
    if etcd_options and is_only_in_etcd:
        results.append(_remove_from_etcd(context, etcd_options, names[0], force))
    elif names or not results:
        results += _forget_members(context, cluster.scope, names, etcd_options, force)
    return member_operations.report(context, results)


def _names_in_history(cluster: Cluster) -> set[str]:
    history = cluster.event_history
    return {*history.reported.members, *(event.member for event in history.events if event.member)}


def _forget_members(
    context: CommandContext, scope: str, names: Sequence[str], etcd_options: Mapping[str, object] | None, force: bool
) -> list[MemberResult]:
    """Checks the request, asks for confirmation, and removes the members from the leader, the proxies and etcd."""

    def propose() -> Proposal[Cluster]:
        current = context.read_cluster(scope)
        check_names(current, names)
        _refuse_running_members(context, current, names)
        listed = ", ".join(names)
        announcement = Announcement(
            "forgetting",
            question=f"The WAL that {listed} lacks will not be kept any longer. Forget {listed}?",
            warnings=tuple(
                f"the address of {name} is not known any more: make sure yourself that its agent and its server are stopped"
                for name in names
                if current.member(name) is None and name not in current.failsafe_members
            ),
            changes=tuple(map(_title, names)),
            if_unfinished="The same command does the rest.",
            cluster=current,
        )
        return Proposal(announcement, current)

    cluster = consent.obtain(context, propose, force=force)
    results = run(context, cluster, names)
    forgotten = [result.member for result in results if result.outcome is Outcome.DONE]
    own_hosts.forget_proxies(context, cluster, forgotten)
    for name in forgotten:
        if etcd_options and (line := own_hosts.etcd_hosts().remove(context, etcd_options, name)):
            context.print_message(line)
    for name in followers(cluster, names):
        context.warn(f"{name} is configured to replicate from a member that is forgotten: correct its tag replicatefrom")
    return results


def _refuse_running_members(context: CommandContext, cluster: Cluster, names: Sequence[str]) -> None:
    """Raises RequestRefused if the agent or the server of one of these members is seen to run, or the leader is silent."""
    reading = survey.ask_members(context, cluster, poll_dcs=dcs_poll.skip)
    signs_by_member = {name: sign for name in names if (sign := reboot.sign_of_life(reading, name))}
    if signs_by_member:
        units = agent_advice.describe_units(cluster, min(signs_by_member))
        raise RequestRefused(
            f"{', '.join(signs_by_member)} cannot be forgotten while it runs",
            detail="; ".join(signs_by_member.values()),
            hint=f"Stop {units} on its host, and its server, to remove it permanently.",
        )
    acting_leader.require_answer(cluster, reading.answers)


def run(context: CommandContext, cluster: Cluster, names: Sequence[str]) -> list[MemberResult]:
    """Has the leader forget these members, once their keys are gone. Raises RequestRefused."""
    cluster = _await_expiry_of_keys(context, cluster, names)
    leader = cluster.leader_member
    if leader is None:
        raise _no_leader_error(cluster)
    results = []
    for name in names:
        timeout = cluster.settings.ttl + _ANSWER_TIMEOUT
        with context.outbox.requesting(Change(_title(name))):
            answer = member_operations.call(context, leader, operations.FORGET, Forget(name), timeout)
        results.append(_result_for_member(name, answer))
    return results


def _title(name: str) -> str:
    return f"the release of what is kept for {name}"


def _no_leader_error(cluster: Cluster) -> RequestRefused:
    return RequestRefused(f"{cluster.scope} has no leader to drop the slot", hint="`pgctl explain` says why.")


def _remove_from_etcd(context: CommandContext, etcd_options: Mapping[str, object], name: str, force: bool) -> MemberResult:
    """Removes a host that is only an etcd member: a witness, or a member that was forgotten while its etcd ran."""
    # The removal makes its own checks, so they come after the answer.
    announcement = Announcement("removal", question=f"Remove {name} from etcd?")
    consent.obtain(context, lambda: Proposal(announcement, None), force=force)
    line = own_hosts.etcd_hosts().remove(context, etcd_options, name)
    if line is None:
        return MemberResult(name, Outcome.ALREADY, sentence=f"{name} is no etcd member any more.")
    return MemberResult(name, Outcome.DONE if context.outbox.has_changed else Outcome.REFUSED, line, sentence=line)


def known_names(cluster: Cluster, words: Sequence[str]) -> frozenset[str]:
    """Returns the names for which the cluster keeps anything: a member's key, a place in the proxies, a drain or a slot.

    A member's name cannot be derived from that of its slot. So slots are looked up only for the `words` that the user typed.
    """
    slots = cluster.status.retain_slots
    proxy = cluster.settings.proxy
    with_slot = (word for word in words if slot_name(word) in slots)
    return target.member_names(cluster).union(proxy.hosts if proxy else (), cluster.drains, with_slot)


def check_names(cluster: Cluster, names: Sequence[str]) -> None:
    """Raises PgctlError if no member is named, one is unknown or the leader, or no agent could carry out the request."""
    known = known_names(cluster, names)
    if not names:
        silent = ", ".join(sorted(membership.silent_members(cluster)))
        raise UsageError("no member is named", hint=f"Unreachable members of {cluster.scope}: {silent or 'none'}.")
    if unknown := [name for name in names if name not in known]:
        hint = did_you_mean(unknown[0], known)
        raise PgctlError(
            f'nothing is kept in {cluster.scope} for a member "{unknown[0]}"',
            hint=f"{hint} Known members: {', '.join(sorted(known))}.".strip(),
        )
    if cluster.leader_name in names:
        raise RequestRefused(
            f"{cluster.leader_name} is the leader",
            hint="If a standby can take over, use `pgctl switchover`, and then stop it.",
        )
    acting_leader.require_dcs(cluster)
    if cluster.leader_member is None:
        raise _no_leader_error(cluster)
    if cluster.settings.pause:
        raise RequestRefused("no slot is dropped in maintenance mode", hint="Use `pgctl resume` first.")


def _await_expiry_of_keys(context: CommandContext, cluster: Cluster, names: Sequence[str]) -> Cluster:
    """Returns the cluster once the members' keys have expired with their leases, which proves that no agent renews them.

    Raises RequestRefused if a key stays.
    """

    def why_not_expired(latest: Cluster) -> str | None:
        remaining = ", ".join(name for name in names if latest.member(name) is not None)
        return f"{remaining} is unreachable, and its key is still in the DCS" if remaining else None

    if why_not_expired(cluster) is None:
        return cluster
    with_key = ", ".join(name for name in names if cluster.member(name) is not None)
    context.print_message(f"waiting for the lease of {with_key} to end, {cluster.settings.ttl:.0f} s at most")
    result = Runner(context, cluster).wait_until(why_not_expired, cluster.settings.ttl + _KEY_EXPIRY_MARGIN)
    if isinstance(result, TimeUp):
        raise RequestRefused(
            f"nothing was forgotten: {result.reason}",
            hint="It ends with the lease, unless an agent renews it: stop that one, or in Kubernetes delete its pod.",
        )
    return result


def _result_for_member(name: str, result: MemberResult) -> MemberResult:
    """Turns the leader's answer into the result for the forgotten member."""
    if result.is_not_implemented:
        text = f"{result.member} runs Patroni, or an older pgctl, and keeps the slot for `member_slots_ttl`"
        return MemberResult(name, Outcome.REFUSED, text, result.status)
    remark = "" if result.answer is ApiAnswer.FORGOTTEN else result.text
    sentence = f"{name} is {remark}." if remark else f"{name} is forgotten, and no longer counts as a member."
    return result._replace(member=name, text=remark).with_sentence_if(Outcome.DONE, sentence)


def followers(cluster: Cluster, names: Sequence[str]) -> tuple[str, ...]:
    """Returns the remaining members whose tag `replicatefrom` names one of the forgotten members."""
    staying = [member for member in cluster.members if member.name not in names]
    return tuple(member.name for member in staying if member.tags.replicatefrom in names)
