"""The checks that `pgctl doctor` adds to the verdict's: those of the host that it runs on, and those of the features."""

from collections.abc import Callable, Iterable

from pgctl import features
from pgctl.cli.doctor import host, member_units
from pgctl.verdict import accepted, checks, judge
from pgctl.verdict.checks import Check
from pgctl.verdict.finding import Finding, Severity
from pgctl.verdict.reading import LocalAgent, Reading


def _needing_local_agent(find: Callable[[LocalAgent, Reading], Iterable[Finding]]) -> Callable[[Reading], Iterable[Finding]]:
    """Wraps a check so that it runs only if this host has an agent's configuration."""
    return lambda reading: find(reading.host, reading) if reading.host else ()


_ERROR = Severity.ERROR
_WARNING = Severity.WARNING

CHECKS = (
    Check("login", _ERROR, "The agent cannot query its server, or the server cannot follow another one.",
          _needing_local_agent(host.logins), after="archive"),
    Check("configuration", _ERROR, "The agent does not work as configured, or cannot restart.",
          _needing_local_agent(host.errors), after="archive"),
    Check("certificate", _WARNING, "Once it expires, connections that use it are refused.",
          _needing_local_agent(host.certificates), after="archive"),
    Check("proxy", _ERROR, "Applications that connect this way get no server, now or after a failover.",
          _needing_local_agent(lambda agent, _: agent.proxy_faults), after="archive"),
    Check("pooler", _WARNING, "Its clients see errors when the primary moves.",
          _needing_local_agent(host.pooler_logins), after="open-api"),
    Check("lock-delay", _WARNING, "With pgctl-agent a lost primary is replaced later: after 50 s with a ttl of 30 s.",
          lambda reading: [Finding(**reading.failover_delay._asdict())] if reading.failover_delay else [], after="open-api"),
    Check("second-unit", _WARNING, "After a reboot, whichever starts first runs the member, each with its own file.",
          _needing_local_agent(member_units.competing_units), after="open-api"),
    Check("unit-settings", _WARNING, "The server and its commands lack them, which may break archiving or the watchdog.",
          _needing_local_agent(member_units.dropped_settings), after="open-api"),
    Check("unit-settings", _WARNING, "systemd does not run the agent as it needs.",
          _needing_local_agent(member_units.unfit_settings), after="open-api"),
    Check("local-settings", _WARNING, "It has no effect, or not the one that was meant.",
          _needing_local_agent(host.warnings)),
    Check("settings", _WARNING, "The finding that was meant still counts.",
          lambda reading: accepted.ineffective_entries({check.id for check in all_checks()}, reading)),
)  # fmt: skip
"""Each row has an id, a severity, the risk of ignoring a finding, and the function that finds it.

`after` names the check of the verdict behind which its findings are shown.
"""


def all_checks() -> list[Check]:
    """Returns every check, in the order in which findings are shown."""
    tables = (*(extension.checks for extension in judge.extensions()), *features.load("cli.doctor", "CHECKS"), CHECKS)
    return checks.with_added_checks(check for table in tables for check in table)


def findings(reading: Reading) -> tuple[Finding, ...]:
    """Runs all checks."""
    return checks.run(all_checks(), reading)
