"""Says which findings the operator has declared intended, by the setting `accepted_findings`. It does no I/O.

An accepted finding no longer makes the cluster degraded, and `doctor` still shows it. An entry of the setting names a check,
as `successor`, or a check and a member, as `standby/db3`.
"""

from collections.abc import Collection, Iterator

from pgctl.primitives.spelling import did_you_mean
from pgctl.verdict.finding import Finding
from pgctl.verdict.reading import Reading

SETTING = "accepted_findings"
NEVER_ACCEPTABLE = frozenset({
    "split-brain", "pair-promoted", "checksum",  # writes are lost
    "store", "store-alarm", "leader", "commits", "probe", "pair-waits", "primary-cluster",  # writes fail
})  # fmt: skip


def is_acceptable(finding: Finding) -> bool:
    return finding.check not in NEVER_ACCEPTABLE and not finding.may_be_lost_writes


def is_accepted(reading: Reading, finding: Finding) -> bool:
    entries = reading.picture.cluster.settings.accepted_findings
    return is_acceptable(finding) and (finding.check in entries or f"{finding.check}/{finding.member}" in entries)


def how_to_accept(reading: Reading, check: str) -> str:
    """Returns a sentence with the command that adds a check to `accepted_findings`."""
    entries = ", ".join(dict.fromkeys((*reading.picture.cluster.settings.accepted_findings, check)))
    return f"If the finding is intended, run `{reading.command('edit-config', '-s', f'{SETTING}=[{entries}]')}`"


def ineffective_entries(check_ids: Collection[str], reading: Reading) -> Iterator[Finding]:
    """Reports the entries that accept nothing, because there is no such check or it cannot be accepted."""
    for entry in reading.picture.cluster.settings.accepted_findings:
        check = entry.partition("/")[0]
        if check in NEVER_ACCEPTABLE:
            why = "lost writes and outages cannot be accepted"
        elif check not in check_ids:
            why = f"there is no such check. {did_you_mean(check, sorted(check_ids)) or ''}".strip()
        else:
            continue
        yield Finding(f'the entry "{entry}" of {SETTING} has no effect', why, reading.command("edit-config"))
