"""Checks of the agent's configuration on this host. Pure."""

from collections.abc import Iterator
from datetime import datetime, timedelta
from functools import partial

from pgctl.verdict import refusals
from pgctl.verdict.finding import Finding, Severity
from pgctl.verdict.reading import LocalAgent, LoginProblem, Reading

SOON = timedelta(days=30)


def _faults(host: LocalAgent, reading: Reading, *, error: bool) -> Iterator[Finding]:
    """Reports the errors of the configuration, except those that the member publishes: another check reports them."""
    member = reading.cluster.member(host.name) if reading.cluster else None
    published = member.warnings if member else ()
    for fault in host.faults:
        if fault.error is error and not any(warning in fault.message for warning in published):
            then = reading.command("reload", host.name) if host.name else "pgctl-agent --validate-config"
            remedy = f"{fault.hint or 'Correct the file.'} Then run `{then}`"
            yield Finding(f"{fault.place} {fault.message}", host.source, remedy, host.name)


errors = partial(_faults, error=True)
warnings = partial(_faults, error=False)


def certificates(host: LocalAgent, reading: Reading) -> Iterator[Finding]:
    for place, path, ends in host.certificates:
        yield from _ending(f"the certificate {path}", f"{place} in {host.source}", ends, host, reading)
    if host.server_certificate:
        yield from _ending("the server's certificate", "the server's ssl_cert_file", host.server_certificate, host, reading)


def _ending(what: str, place: str, ends: datetime, host: LocalAgent, reading: Reading) -> Iterator[Finding]:
    if ends - reading.now > SOON:
        return
    expired = ends <= reading.now
    left = (ends - reading.now).days
    when = "has expired" if expired else f"expires in {left} {'day' if left == 1 else 'days'}"
    yield Finding(
        f"{what} {when}",
        f"it is {place}, and is valid until {ends:%Y-%m-%d %H:%M} UTC",
        f"renew it, and then run `{reading.command('reload', host.name)}`",
        host.name,
        Severity.ERROR if expired else None,
    )


def logins(host: LocalAgent, reading: Reading) -> Iterator[Finding]:
    for login in host.logins:
        yield _login(login, host, reading, refusals.renewal(login.role))


def pooler_logins(host: LocalAgent, reading: Reading) -> Iterator[Finding]:
    for login in host.pooler_logins:
        yield _login(login, host, reading, "put the new password into the pooler's auth_file, and reload the pooler")


def _login(login: LoginProblem, host: LocalAgent, reading: Reading, to_renew: str) -> Finding:
    place = f"{login.place} in {host.source}"
    if login.by_previous:
        problem = f"{login.server} accepts only the previous password of {login.role}"
        return Finding(problem, place, to_renew, host.name, Severity.WARNING)
    purpose = login.place.rpartition(".")[2]
    remedy = refusals.fix(
        refusals.Refusal(login.role, login.refusal, purpose == "replication"), host.name, reading, to_renew
    )
    follows = ((f"{purpose}-login", ""),) if purpose in ("replication", "rewind") else ()  # the agent's own trials
    return Finding(
        f"{login.server} refuses the login of {login.role}", f"{login.refusal} ({place})", remedy, host.name, follows=follows
    )
