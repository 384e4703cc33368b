"""These checks report this host's configuration errors, expiring certificates and refused logins. They do no I/O.

Each gets the `LocalAgent`, which has what `doctor.read` has found out about this host, and yields its findings. A `Finding`
has the problem, the evidence for it, the remedy and the member, and perhaps a severity that overrides that of its check.
"""

from collections.abc import Iterator
from datetime import datetime, timedelta
from functools import partial

from pgctl.verdict import refusals
from pgctl.verdict.finding import ANY_MEMBER, Finding, Severity
from pgctl.verdict.reading import LocalAgent, LoginProblem, Reading

EXPIRY_WARNING = timedelta(days=30)


def _configuration_problems(host: LocalAgent, reading: Reading, *, want_errors: bool) -> Iterator[Finding]:
    """Reports either the errors or the warnings of the configuration file.

    It leaves out those that the member publishes in the DCS, because another check reports them.
    """
    member = reading.cluster.member(host.name) if reading.cluster else None
    published_warnings = member.warnings if member else ()
    for fault in host.faults:
        if fault.error is not want_errors:
            continue
        is_published = any(warning in fault.message for warning in published_warnings)
        if not is_published:
            next_command = reading.command("reload", host.name) if host.name else "pgctl-agent --validate-config"
            remedy = f"{fault.hint or 'Correct the file.'} Then run `{next_command}`"
            yield Finding(f"{fault.key_path} {fault.message}", evidence=host.source, remedy=remedy, member=host.name)


errors = partial(_configuration_problems, want_errors=True)
warnings = partial(_configuration_problems, want_errors=False)


def certificates(host: LocalAgent, reading: Reading) -> Iterator[Finding]:
    """Reports the certificates of the configuration file and of the server that have expired, or expire soon."""
    for config_key, path, expires in host.certificates:
        yield from _expiry_finding(f"the certificate {path}", f"{config_key} in {host.source}", expires, host, reading)
    if server_expiry := host.server_certificate:
        yield from _expiry_finding("the server's certificate", "the server's ssl_cert_file", server_expiry, host, reading)


def _expiry_finding(
    certificate: str, origin: str, expires: datetime, host: LocalAgent, reading: Reading
) -> Iterator[Finding]:
    """Yields a finding if the certificate has expired, or expires soon. `origin` names the setting that points to it."""
    if expires - reading.now > EXPIRY_WARNING:
        return
    expired = expires <= reading.now
    days_left = (expires - reading.now).days
    unit = "day" if days_left == 1 else "days"
    when = "has expired" if expired else f"expires in {days_left} {unit}"
    yield Finding(
        problem=f"{certificate} {when}",
        evidence=f"it is {origin}, and is valid until {expires:%Y-%m-%d %H:%M} UTC",
        remedy=f"renew it, and then run `{reading.command('reload', host.name)}`",
        member=host.name,
        severity=Severity.ERROR if expired else None,
    )


def logins(host: LocalAgent, reading: Reading) -> Iterator[Finding]:
    """Reports the logins of this host's agent that a server refuses, or accepts only with the previous password."""
    for login in host.logins:
        yield _login_finding(login, host, reading, refusals.how_to_set_password(login.role))


def pooler_logins(host: LocalAgent, reading: Reading) -> Iterator[Finding]:
    """Reports the poolers that cannot be reached, and logins that one refuses or accepts only with the previous password."""
    for login in host.pooler_logins:
        if login.is_refused:
            advice = "put the new password into the pooler's auth_file, and reload the pooler"
            yield _login_finding(login, host, reading, advice)
        else:
            remedy = "check that the pooler and its host run, and the network to it"
            yield Finding(f"could not connect to {login.server}", login.refusal, remedy, host.name)


def _login_finding(login: LoginProblem, host: LocalAgent, reading: Reading, password_advice: str) -> Finding:
    """Returns the finding for a refused login. `password_advice` says how to change the password where it is checked."""
    origin = f"{login.config_key} in {host.source}"
    if login.previous_password_works:
        problem = f"{login.server} accepts only the previous password of {login.role}"
        return Finding(problem, evidence=origin, remedy=password_advice, member=host.name, severity=Severity.WARNING)
    _, _, purpose = login.config_key.rpartition(".")  # such as "rewind" in postgresql.authentication.rewind
    refusal = refusals.Refusal(login.role, login.refusal, replication=purpose == "replication")
    # The agents try the replication and rewind logins themselves, and the verdict has a check for each. `follows` hides
    # this finding if that check has one, so that the same refusal is not reported twice.
    follows = ((f"{purpose}-login", ANY_MEMBER),) if purpose in ("replication", "rewind") else ()
    return Finding(
        problem=f"{login.server} refuses the login of {login.role}",
        evidence=f"{login.refusal} ({origin})",
        remedy=refusals.fix(refusal, host.name, reading, password_advice),
        member=host.name,
        follows=follows,
    )
