"""What `setup --from-backup` restores besides the data: settings, proxies, alerts, the CA and the passwords."""

from collections.abc import Mapping, Sequence
from pathlib import Path

from pgctl.backup import former, origin, service
from pgctl.backup.former import Destination, Document
from pgctl.backup.service import Service
from pgctl.cli.context import CommandContext
from pgctl.config import machine
from pgctl.dcs.store import Applied
from pgctl.model.settings import settings_document
from pgctl.model.settings.config_owners import Change
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.model.values import json_values
from pgctl.primitives.errors import ConfigError, OutcomeUnknown, PgctlError
from pgctl.setup import configuration, host, yaml_edit
from pgctl.setup.cli import hosts, proxies, proxy_host
from pgctl.setup.cli.proxies import Wanted
from pgctl.setup.proxy import access
from pgctl.setup.steps import File, Generate, Step

_PARAMETERS = ("bootstrap", "dcs", "postgresql", "parameters")
PROXY_ADVICE = (
    "If the old cluster still runs, add --copy. --virtual-address, --no-pooler and --no-proxy restore it differently."
)


class FormerService:
    """Its methods are called in their order. `overrides` are settings that the command's options have chosen."""

    def __init__(self, context: CommandContext, sealed: str, passphrase: str, overrides: Document, *, copy: bool) -> None:
        self._context = context
        self._overrides = overrides
        self._copy = copy
        self._stored: Service | None = None
        self._wanted = Wanted()
        try:
            self._stored = service.unseal(sealed, passphrase) if sealed else None
        except PgctlError as error:  # the data matter more
            context.warn(error.with_hint)
        if self._stored is None:
            context.warn("the repository has no CA and no passwords of the agents, and only the settings of the backup")

    def proxies(self, wanted: Wanted) -> Wanted:
        """Returns the options of the command with the lost cluster's proxies, as far as those are known."""
        self._wanted = wanted
        proxy = self._proxy(self._stored.settings) if self._stored else Proxy()
        return Wanted(True, proxy.virtual_address, proxy.pooler) if proxy.hosts else wanted

    def _proxy(self, before: Document) -> Proxy:
        proxy = former.read_proxy(before)
        return self._wanted.over(proxy) if proxy.hosts and not self._copy and self._wanted.proxy is not False else Proxy()

    def _check(self, proxy: Proxy) -> None:
        try:
            proxies.check(Wanted(bool(proxy.hosts), proxy.virtual_address, proxy.pooler))
        except ConfigError as error:
            hint = f"{error.hint.rstrip('.')}. {PROXY_ADVICE}".lstrip(". ")
            raise ConfigError("the cluster's proxies cannot be restored", detail=str(error), hint=hint) from error

    def configure(self, text: str) -> str:
        """The agent's file with the former passwords, and the parameters, so that the server needs no restart for them."""
        if self._stored is None:
            return text
        own = json_values.fields(configuration.section(text, "bootstrap").get("dcs"))
        new = former.restored_settings(self._stored.settings, Destination(own, machine.memory(), self._copy))
        for name, value in json_values.fields(json_values.fields(new["postgresql"]).get("parameters")).items():
            text = yaml_edit.put(text, (*_PARAMETERS, name), value)
        return text if self._copy else with_accounts(text, self._stored.accounts)

    def steps(self, step: Step, *, shown: bool) -> tuple[Step, ...]:
        """What takes the place of a step of `setup`: the former CA that of a new one. What is `shown` holds no secret."""
        stored = self._stored
        layout = hosts.LAYOUT
        if shown and isinstance(step, File) and step.path == layout.configuration:
            return (step._replace(text=configuration.without_secrets(step.text)),)
        if isinstance(step, Generate) and layout.ca_key in step.paths and stored and stored.ca_key and not self._copy:
            key = File(layout.ca_key, "(secret)" if shown else stored.ca_key, keep=True)
            return key, File(layout.ca_certificate, stored.ca_certificate, 0o644, keep=True)
        return (step,)

    def finish(self, directory: Path, text: str) -> Sequence[str]:
        """Gives the running cluster its settings, and returns the sentences on what it got. Raises PgctlError.

        `directory` has the backup's files, and `text` is the agent's.
        """
        own = json_values.fields(configuration.section(text, "bootstrap").get("dcs"))
        before = self._former_settings(directory, own)
        host.Worker(hosts.LAYOUT).run([File(str(directory / "former-settings.json"), json_values.dump(before))])
        new = former.restored_settings(before, Destination(own, machine.memory(), self._copy)) | dict(self._overrides)
        proxy = self._usable_proxy(before, text)
        self._write(access.with_proxy(new, Proxy(), proxy))
        left_out = former.omitted_settings(before, new)
        return self._report(
            new, (*left_out, *(("proxy",) if former.read_proxy(before).hosts and not proxy.hosts else ())), text
        )

    def _former_settings(self, directory: Path, own: Document) -> Document:
        of_backup, rules = (host.text_of(str(directory / f"former-{name}")) or "" for name in origin.FORMER_SETTINGS_FILES)
        if self._stored is None:
            return former.with_pg_hba(json_values.fields(json_values.load(of_backup)) or own, rules)
        stored = self._stored.settings
        return stored if json_values.fields(stored.get("postgresql")).get("pg_hba") else former.with_pg_hba(stored, rules)

    def _usable_proxy(self, before: Document, text: str) -> Proxy:
        """With this host alone. Those of an earlier release's backup are known only now, and must not fail the restore."""
        proxy = self._proxy(before)
        try:
            if self._stored is None:
                self._check(proxy)
        except ConfigError as error:
            self._context.warn(f"{error}; `pgctl setup --proxy` adds them later")
            return Proxy()
        return proxy._replace(hosts=dict([proxy_host.identity(text)])) if proxy.hosts else proxy

    def _write(self, document: Document) -> None:
        """Not through the agent, which would refuse all for one value that the lost cluster has tolerated."""
        context = self._context
        deadline = self._context.deadline()
        while context.clock.now() < deadline:
            cluster = context.read_cluster(event_history=False)
            store = context.store(cluster.scope)
            if isinstance(store.change_config(cluster, document, Change.RECONCILIATION, budget=context.budget()), Applied):
                return
        raise OutcomeUnknown("the former settings could not be written", hint="Run the same command again.")

    def _report(self, new: Document, left_out: Sequence[str], text: str) -> Sequence[str]:
        stored = self._stored
        layout = hosts.LAYOUT
        same_ca = stored is not None and host.text_of(layout.ca_certificate) == stored.ca_certificate
        same_passwords = stored is not None and not self._copy and _has_roles(text, stored.accounts)
        got = (
            "the data",
            "the last settings" if stored else "the settings of that backup",
            *(["the alerts"] if new.get("notify") else []),
            *(["the CA"] if same_ca else []),
            "all passwords" if same_passwords else "the applications' passwords",
        )
        lacks = (
            *([f"the settings {', '.join(left_out)}"] if left_out else []),
            *([] if same_ca else [f"the CA: clients that verify the server need the new {layout.ca_certificate}"]),
            *([] if same_passwords else [f"the agents' passwords: the new ones are in {layout.configuration}"]),
            *(
                ["the positions of the slots: their consumers must start over"]
                if settings_document.read(new)[0].slots
                else []
            ),
            "the old hosts' own settings, such as tags; ALTER SYSTEM since the backup; the event history",
        )
        waits = (
            ["Commits wait until another host has joined."] if settings_document.read(new)[0].synchronous_mode_strict else []
        )
        return (f"Restored: {', '.join(got)}.", "Not restored:", *(f"  - {each}" for each in lacks), *waits)


def with_accounts(text: str, accounts: Mapping[str, object]) -> str:
    """The agent's file with these accounts. A database role keeps its name, by which pg_hba.conf knows it."""
    for place, value in accounts.items():
        path = place.split(".")
        account = json_values.fields(value)
        if path[0] == "restapi":
            text = yaml_edit.put(text, path, {name: account.get(name) for name in ("username", "password")})
        elif _role(text, path[-1]).get("username") == account.get("username"):
            text = yaml_edit.put(text, (*path, "password"), account.get("password"))
    return text


def _has_roles(text: str, accounts: Mapping[str, object]) -> bool:
    stored = {kind: accounts.get(f"postgresql.authentication.{kind}") for kind in ("superuser", "replication")}
    return all(
        _role(text, kind).get("password") == json_values.fields(each).get("password") for kind, each in stored.items()
    )


def _role(text: str, kind: str) -> Mapping[str, object]:
    return json_values.fields(json_values.fields(configuration.section(text, "postgresql").get("authentication")).get(kind))
