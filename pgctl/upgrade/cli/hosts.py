"""These checks find what on the members' hosts stands in the way of a major upgrade: binaries, extensions, disk space.

Each check yields its findings from a `Reading`, and does no I/O. `checks` lists them with their ids and severities. In
`reading.hosts` a string in place of a report says why that member gave none. A `Finding` takes the problem, the evidence
for it, the fix, and perhaps the member.
"""

import shlex
from collections.abc import Iterable, Iterator, Mapping

from pgctl.model.features import backups
from pgctl.model.values import json_values
from pgctl.model.values.pg_syntax import quoted
from pgctl.primitives.units import show_bytes, show_count, show_version
from pgctl.upgrade.cli.reading import Reading
from pgctl.upgrade.host_report import ABILITIES, PLUGINS_PARAMETER, TRUSTED_PLUGINS, HostReport
from pgctl.upgrade.objects import show_names
from pgctl.verdict.finding import Finding

_CATALOG_BYTES = 512 * 1024**2
"""The disk space that pg_upgrade needs for the new catalogs. It links the data files, and does not copy them."""
_LOCKS_HALVED_IN = 19
"""The major version from which the same max_locks_per_transaction holds half as many locks."""
_CATALOGS_TAKE = "the new version's catalogs take up to"
_COPY_TAKES = "a copy of the databases takes"
"""This and the phrase before it begin the evidence of a finding about disk space, and are followed by a size."""
_REMEDY_ON_HOSTS = "install them on its host; if they are elsewhere, a link in one of these places will do"
_REMEDY_IN_PODS = "Pods have no major upgrade: move the data to a new cluster, as docs/reference/kubernetes.md says"


def unreachable(reading: Reading) -> Iterator[Finding]:
    """Reports the members that gave no report on their hosts."""
    for name, host in reading.hosts.items():
        if isinstance(host, str):
            yield Finding(f"the host of {name} could not be checked", host, reading.command("status"), name)


def earlier_agents(reading: Reading) -> Iterator[Finding]:
    """Reports the agents that would not do all that this release promises of an upgrade."""
    for name, host in reading.hosts_with_binaries.items():
        if host.format < ABILITIES:
            remedy = f"install this release on its host, then {reading.command('upgrade')}"
            yield Finding(f"{name} runs an earlier release of pgctl", "it does an upgrade in another way", remedy, name)


def missing_binaries(reading: Reading) -> Iterator[Finding]:
    """Reports the members that lack the new version's binaries."""
    for name, host in reading.hosts.items():
        if not isinstance(host, str) and not host.bin_dir:
            yield Finding(
                f"{name} has no binaries of PostgreSQL {reading.to}",
                f"looked in {', '.join(host.looked_in)}",
                _REMEDY_IN_PODS if reading.in_pods else _REMEDY_ON_HOSTS,
                name,
            )


def outdated_pgbackrest(reading: Reading) -> Iterator[Finding]:
    """Reports the members that archive WAL with a pgBackRest which is too old for the new version."""
    for name, host in reading.hosts_with_binaries.items():
        if host.pgbackrest and (needed_version := backups.pgbackrest_needed(host.pgbackrest, reading.to)):
            yield Finding(
                f"the pgBackRest of {name} does not know PostgreSQL {reading.to}",
                f"it has version {host.pgbackrest}, and archive_command calls it",
                f"install pgBackRest {needed_version} or later on every member, as from postgresql.org",
                name,
            )


def differing_minor_versions(reading: Reading) -> Iterator[Finding]:
    """Reports that the members have different minor releases of the new version."""
    members_by_version: dict[int, list[str]] = {}
    for name, host in reading.hosts_with_binaries.items():
        members_by_version.setdefault(host.version, []).append(name)
    if len(members_by_version) > 1:
        evidence = "; ".join(
            f"{show_version(number)} on {', '.join(names)}" for number, names in sorted(members_by_version.items())
        )
        yield Finding(
            f"the binaries of PostgreSQL {reading.to} have different versions", evidence, "install the newest everywhere"
        )


def _used_extensions(reading: Reading) -> dict[str, dict[str, list[str]]]:
    """Returns the extensions in use, as extension → version → the databases that have it."""
    extensions: dict[str, dict[str, list[str]]] = {}
    for database in reading.databases:
        for name, version in database.rows("extensions"):
            extensions.setdefault(name, {}).setdefault(version, []).append(database.name)
    return extensions


def missing_extensions(reading: Reading) -> Iterator[Finding]:
    """Reports each extension in use that some member lacks for the new version."""
    for extension, databases_by_version in _used_extensions(reading).items():
        members_without_it = [name for name, host in reading.hosts_with_binaries.items() if extension not in host.extensions]
        if members_without_it:
            database_names = sorted({database for names in databases_by_version.values() for database in names})
            yield Finding(
                f"the extension {extension} is not there for PostgreSQL {reading.to}",
                f"it is missing on {', '.join(members_without_it)}, and used in {show_names(database_names)}",
                f"install it there for PostgreSQL {reading.to}, or drop it: "
                + reading.query_command(database_names[0], f"DROP EXTENSION {quoted(extension)}"),
            )


def changing_extension_versions(reading: Reading) -> Iterator[Finding]:
    """Reports the extensions in use whose version differs from the default one of the new binaries."""
    changes = []
    for extension, databases_by_version in _used_extensions(reading).items():
        new_versions = sorted(
            {host.extensions[extension] for host in reading.hosts_with_binaries.values() if extension in host.extensions}
        )
        changes += [
            f"{extension} {old_version} -> {', '.join(new_versions)}"
            for old_version in databases_by_version
            if new_versions and new_versions != [old_version]
        ]
    if changes:
        yield Finding(
            f"{show_count(len(changes), 'extension')} will have another version",
            show_names(changes),
            "afterwards, in each database that uses it: ALTER EXTENSION ... UPDATE",
        )


def rejected_parameters(reading: Reading) -> Iterator[Finding]:
    """Reports the parameters in effect that the new version does not accept, once for each parameter and reason."""
    members_by_rejection: dict[tuple[str, str], list[str]] = {}
    for name, host in reading.hosts_with_binaries.items():
        for rejection in host.rejected:
            if rejection.name == PLUGINS_PARAMETER:
                continue  # `rejected_plugins` reports this one
            members_by_rejection.setdefault((rejection.name, rejection.reason), []).append(name)
    for (parameter, reason), names in members_by_rejection.items():
        yield Finding(
            f"PostgreSQL {reading.to} does not accept the parameter {parameter}",
            f"{reason} (on {', '.join(names)})",
            f"{reading.command('edit-config', '-p', f'{parameter}=null')}; or in the host's own files",
        )


def halved_locks(reading: Reading) -> Iterator[Finding]:
    """Reports a max_locks_per_transaction in the cluster's settings that holds half as many locks after the upgrade.

    PostgreSQL 19 sizes its lock table differently, and has doubled the default for that. Source: its release notes.
    """
    name = "max_locks_per_transaction"
    value = json_values.integer(reading.parameters.get(name))
    running_major = reading.running // 10000
    if value and running_major < _LOCKS_HALVED_IN <= reading.to:
        yield Finding(
            f"in PostgreSQL {reading.to}, {name} = {value} holds half as many locks as now",
            "the cluster's settings name it, so it does not get the doubled default",
            f"unless you have doubled it already: {reading.command('edit-config', '-p', f'{name}={2 * value}')}",
        )


def rejected_plugins(scope: str, hosts: Mapping[str, HostReport | str]) -> Iterator[Finding]:
    """Reports output plugins of logical slots that the new binaries load only if a parameter names them."""
    # A host reports such plugins as a rejection of that parameter, with a reason like "wal2json, decoderbufs".
    plugins_by_member = {}
    for name, host in hosts.items():
        if isinstance(host, HostReport):
            for rejection in host.rejected:
                if rejection.name == PLUGINS_PARAMETER:
                    plugins_by_member[name] = rejection.reason
    if plugins_by_member:
        missing_plugins = ", ".join(plugins_by_member.values()).split(", ")
        new_value = ",".join(dict.fromkeys([*TRUSTED_PLUGINS, *missing_plugins]))
        yield Finding(
            f"the installed binaries do not load the plugin {', '.join(sorted(set(plugins_by_member.values())))}",
            f"logical slots on {', '.join(plugins_by_member)} use it, and {PLUGINS_PARAMETER} does not name it",
            shlex.join(("pgctl", "edit-config", scope, "-p", f"{PLUGINS_PARAMETER}={new_value}")),
        )


def space_for_live_upgrade(reading: Reading) -> Iterator[Finding]:
    """Reports the members without enough disk space for a live upgrade.

    The leader needs space for a copy of the databases. A standby needs only new catalogs, as pg_upgrade can link its data.
    """
    yield from _report_lack_of_space(reading, [reading.leader], reading.size, _COPY_TAKES)
    standbys = [name for name in reading.hosts if name != reading.leader]
    yield from _report_lack_of_space(reading, standbys, min(reading.size, _CATALOG_BYTES), _CATALOGS_TAKE)


def space_for_copies(reading: Reading) -> Iterator[Finding]:
    """Reports the standbys without disk space for a copy of the databases, if there are several.

    A single one is no obstacle, because pg_upgrade converts the data of one standby, which so needs no copy.
    """
    standbys = [name for name in reading.hosts if name != reading.leader]
    findings = tuple(_report_lack_of_space(reading, standbys, reading.size, _COPY_TAKES))
    return iter(findings if len(findings) > 1 else ())


def space_for_catalogs(reading: Reading) -> Iterator[Finding]:
    """Reports the members without disk space for the new catalogs, which is all that an upgrade in place needs."""
    return _report_lack_of_space(reading, reading.hosts, _CATALOG_BYTES, _CATALOGS_TAKE)


def members_with_space(reading: Reading) -> tuple[str, ...]:
    """Returns the members that have disk space for a copy of the databases, and can switch to it."""
    return tuple(name for name, host in reading.hosts_with_binaries.items() if host.can_copy(reading.size))


def _report_lack_of_space(reading: Reading, names: Iterable[str], needed_bytes: int, purpose: str) -> Iterator[Finding]:
    """Reports those of these members that have less than `needed_bytes` free. `purpose` says what takes that space."""
    for name in names:
        host = reading.hosts[name]
        if not isinstance(host, str) and host.free < needed_bytes:
            problem = f"{name} has {show_bytes(host.free)} left for its data directory"
            yield Finding(
                problem,
                f"{purpose} {show_bytes(needed_bytes)}",
                "make the file system larger, or free disk space on it",
                name,
            )


def members_with_replaceable_data(reading: Reading) -> tuple[str, ...]:
    """Returns the members whose data directory can be replaced by another version's, which a mount point cannot."""
    return tuple(name for name, host in reading.hosts_with_binaries.items() if not host.fixed)


def unreplaceable_leader_data(reading: Reading) -> Iterator[Finding]:
    """Reports a leader whose data directory cannot be replaced by the new version's."""
    return _report_unreplaceable(reading, [reading.leader])


def unreplaceable_standby_data(reading: Reading) -> Iterator[Finding]:
    """Reports standbys whose data directory cannot be replaced, unless at least one standby's can."""
    standbys = [name for name in reading.hosts_with_binaries if name != reading.leader]
    replaceable_standbys = set(standbys) & set(members_with_replaceable_data(reading))
    if replaceable_standbys:
        return iter(())
    return _report_unreplaceable(reading, standbys)


def _report_unreplaceable(reading: Reading, names: Iterable[str]) -> Iterator[Finding]:
    for name in names:
        host = reading.hosts_with_binaries.get(name)
        if host is not None and (why_not_replaceable := host.fixed):
            problem = f"the data directory of {name} cannot be replaced by that of PostgreSQL {reading.to}"
            yield Finding(
                problem,
                why_not_replaceable,
                "change that while its server is down; a volume may begin one directory higher",
                name,
            )


def pg_upgrade_errors(reading: Reading) -> Iterator[Finding]:
    """Reports the errors of `pg_upgrade --check`, which only the primary runs."""
    for name, host in reading.hosts_with_binaries.items():
        if errors := host.pg_upgrade:
            headline, *details = errors.split("\n")
            hba_remedy = "add the line `local all all scram-sha-256` to postgresql.pg_hba, and reload"
            remedy = hba_remedy if "pg_hba.conf" in errors else "as it says there"
            yield Finding(
                f"pg_upgrade objects: {headline}", " ".join(details) or headline, f"{remedy}; then check again", name
            )


def rejected_ddl(reading: Reading) -> Iterator[Finding]:
    """Reports the DDL that the new version has rejected in a trial restore of the schema."""
    for name, host in reading.hosts_with_binaries.items():
        if rejected_statements := host.refused:
            yield Finding(
                f"PostgreSQL {reading.to} does not accept {show_count(len(rejected_statements), 'DDL statement')}",
                "; ".join(rejected_statements),
                "change each so that the new version accepts it, or drop it; then check again",
                name,
            )


def unknown_column_marks(reading: Reading) -> Iterator[Finding]:
    """Reports the databases whose columns have the option pg_attver, if the new binaries do not know that option.

    Recent minor releases set it on each new column, and pg_upgrade would fail at it. Reading composite values depends on the
    option, so the finding calls it "the mark of row types".
    """
    for name, host in reading.hosts_with_binaries.items():
        if marked_databases := host.marked:
            yield Finding(
                f"PostgreSQL {show_version(host.version)} does not know the mark of row types",
                f"the option pg_attver of columns in {show_names(marked_databases)}",
                f"upgrade live, without --in-place; or install a later minor version of PostgreSQL {reading.to} everywhere",
                name,
            )


def incomplete_trial(reading: Reading) -> Iterator[Finding]:
    """Reports that `pg_upgrade --check`, or the trial restore of the schema, could not be run."""
    for name, host in reading.hosts_with_binaries.items():
        if failure := host.not_run:
            fix = failure.hint or "fix the cause that the message names, and run this check again"
            yield Finding(f"the trial of pg_upgrade on {name} was incomplete", str(failure), fix, name)
