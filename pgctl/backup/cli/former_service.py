"""Restores what `pgctl setup --from-backup` needs besides the data: settings, proxies, alerts and the CA.

They come from the *service*: an encrypted (*sealed*) document that the lost cluster has stored in its repository. Without
one, only the settings in the backup's own files are known. The CA's key is not in it, and comes from the operator.

`copy` means that the old cluster still runs, and the new one is only a staging copy. A copy gets neither the proxies nor the
CA and the agents' passwords. Throughout, `config_text` is the text of the agent's configuration file.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from pgctl.backup import former, origin, service
from pgctl.backup.former import Destination, Document
from pgctl.backup.service import Service
from pgctl.cli import options as cli_options
from pgctl.cli.context import CommandContext
from pgctl.cli.operations import settings_operations
from pgctl.config import machine
from pgctl.model.settings import settings_document
from pgctl.model.settings.config_owners import Change
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.model.values import json_values
from pgctl.primitives.errors import ConfigError, PgctlError, UsageError
from pgctl.setup.certificates import ca
from pgctl.setup.cli import hosts, proxies, proxy_host
from pgctl.setup.cli.proxies import ProxyOptions
from pgctl.setup.files import configuration, yaml_edit
from pgctl.setup.proxy import access
from pgctl.setup.system import host
from pgctl.setup.system.steps import File, Generate, Step

_INITIAL_PARAMETERS_PATH = ("bootstrap", "dcs", "postgresql", "parameters")
PROXY_ADVICE = (
    "If the old cluster still runs, add --copy. --virtual-address, --no-pooler and --no-proxy restore it differently."
)


class SavedCa(NamedTuple):
    """These are the texts of a cluster's `ca.crt` and `ca.key`."""

    certificate: str
    key: str

    def __repr__(self) -> str:
        return "SavedCa(...)"  # keeps the key out of logs


def read_saved_ca(directory: str) -> SavedCa:
    """Reads the CA in a copy of /etc/pgctl. Raises PgctlError."""
    saved = SavedCa(*(cli_options.read_file(str(Path(directory, name))) for name in ("ca.crt", "ca.key")))
    if not ca.is_key_of(saved.key, saved.certificate):
        raise UsageError(f"ca.key and ca.crt in {directory} do not belong together", hint="Take both from one host.")
    return saved


class FormerService:
    """Applies the lost cluster's service to the new cluster. `FromBackup` calls the public methods in their order here.

    `sealed` is the encrypted service, or empty. `overrides` are settings from the command's options.
    """

    def __init__(self, context: CommandContext, sealed: str, passphrase: str, overrides: Document, *, copy: bool) -> None:
        self._context = context
        self._overrides = overrides
        self._copy = copy
        self._service: Service | None = None
        self._ca: SavedCa | None = None
        self._proxy_options = ProxyOptions()
        """The command's own proxy options. `proxies` stores them for `finish`."""
        try:
            self._service = service.unseal(sealed, passphrase) if sealed else None
        except PgctlError as error:  # an unreadable service must not prevent the restore of the data
            context.warn(error.with_hint)
        if self._service is None:
            context.warn("the repository has only the settings of the backup")

    def choose_ca(self, saved: SavedCa | None) -> None:
        """Lets the new cluster keep the CA that the operator has saved, or else one that an earlier release has stored."""
        stored = self._service or Service({})
        if saved is None and stored.ca_key and not self._copy:
            saved = SavedCa(stored.ca_certificate, stored.ca_key)
        self._ca = saved
        if not stored.ca_certificate or self._copy:
            return
        if saved is None:
            self._context.print_message("The new cluster gets a new CA. To keep the former one, add --ca-dir.")
        elif saved.certificate != stored.ca_certificate:
            # This is no refusal, because the repository's may be that of a rebuild which was given up.
            self._context.warn(
                "the repository names another CA than --ca-dir: do not use one that `pgctl rotate` has replaced"
            )

    def proxies(self, options: ProxyOptions) -> ProxyOptions:
        """Returns the options of the command with the lost cluster's proxies, as far as those are known."""
        self._proxy_options = options
        proxy = self._proxy_to_restore(self._service.settings) if self._service else Proxy()
        if not proxy.hosts:
            return options
        return ProxyOptions(proxy=True, virtual_address=proxy.virtual_address, pooler=proxy.pooler)

    def _proxy_to_restore(self, former_settings: Document) -> Proxy:
        """Returns the former proxies with the command's options applied; none for a copy, or with --no-proxy."""
        proxy = former.read_proxy(former_settings)
        if not proxy.hosts or self._copy or self._proxy_options.proxy is False:
            return Proxy()
        return self._proxy_options.applied_to(proxy)

    def _check_proxy(self, proxy: Proxy) -> None:
        """Raises ConfigError if this host cannot run these proxies."""
        try:
            proxies.check(ProxyOptions(proxy=bool(proxy.hosts), virtual_address=proxy.virtual_address, pooler=proxy.pooler))
        except ConfigError as error:
            hint = f"{error.hint.rstrip('.')}. {PROXY_ADVICE}".lstrip(". ")
            raise ConfigError("the cluster's proxies cannot be restored", detail=str(error), hint=hint) from error

    def configure(self, config_text: str) -> str:
        """Returns the agent's configuration with the former passwords and PostgreSQL parameters.

        `finish` would set the parameters too, but some would then need a restart of the server.
        """
        if self._service is None:
            return config_text
        initial_settings = json_values.fields(configuration.section(config_text, "bootstrap").get("dcs"))
        new_settings = former.restored_settings(
            self._service.settings, Destination(initial_settings, machine.memory(), self._copy)
        )
        for name, value in json_values.fields(json_values.fields(new_settings["postgresql"]).get("parameters")).items():
            config_text = yaml_edit.put(config_text, (*_INITIAL_PARAMETERS_PATH, name), value)
        return config_text if self._copy else with_accounts(config_text, self._service.accounts)

    def steps(self, step: Step, *, shown: bool) -> tuple[Step, ...]:
        """Returns the steps that replace one step of `setup`: writing the former CA replaces generating a new one.

        `shown` means that a dry run only prints the steps, so they must hold no secret.
        """
        layout = hosts.LAYOUT
        if shown and isinstance(step, File) and step.path == layout.configuration:
            return (step._replace(text=configuration.without_secrets(step.text)),)
        generates_ca = isinstance(step, Generate) and layout.ca_key in step.paths
        if generates_ca and self._ca:
            key = File(layout.ca_key, "(secret)" if shown else self._ca.key, keep=True)
            return key, File(layout.ca_certificate, self._ca.certificate, mode=0o644, keep=True)
        return (step,)

    def finish(self, directory: Path, config_text: str) -> Sequence[str]:
        """Gives the running cluster its former settings, and returns the lines of a report. Raises PgctlError.

        `directory` has the copies of the backup's settings files.
        """
        initial_settings = json_values.fields(configuration.section(config_text, "bootstrap").get("dcs"))
        former_settings = self._read_former_settings(directory, initial_settings)
        hosts.run_steps(self._context, [File(str(directory / "former-settings.json"), json_values.dump(former_settings))])
        destination = Destination(initial_settings, machine.memory(), self._copy)
        new_settings = former.restored_settings(former_settings, destination) | dict(self._overrides)
        proxy = self._usable_proxy(former_settings, config_text)
        self._write_settings(access.with_proxy(new_settings, Proxy(), proxy))
        left_out = list(former.omitted_settings(former_settings, new_settings))
        if former.read_proxy(former_settings).hosts and not proxy.hosts:
            left_out.append("proxy")
        return self._report(new_settings, left_out, config_text)

    def _read_former_settings(self, directory: Path, initial_settings: Document) -> Document:
        """Returns the stored settings, or else the backup's. The backup's pg_hba.conf is used unless rules were stored."""
        settings_text, pg_hba_text = (
            host.text_of(str(directory / f"former-{name}")) or "" for name in origin.FORMER_SETTINGS_FILES
        )
        if self._service is None:
            return former.with_pg_hba(json_values.fields(json_values.load(settings_text)) or initial_settings, pg_hba_text)
        stored_settings = self._service.settings
        if json_values.fields(stored_settings.get("postgresql")).get("pg_hba"):
            return stored_settings
        return former.with_pg_hba(stored_settings, pg_hba_text)

    def _usable_proxy(self, former_settings: Document, config_text: str) -> Proxy:
        """Returns the proxies to restore, with this host as their only one.

        Without a stored service the proxies are known only now, after the data were restored, so an obstacle is only a
        warning.
        """
        proxy = self._proxy_to_restore(former_settings)
        try:
            if self._service is None:
                self._check_proxy(proxy)
        except ConfigError as error:
            self._context.warn(f"{error}; `pgctl setup --proxy` adds them later")
            return Proxy()
        if not proxy.hosts:
            return proxy
        name, address = proxy_host.name_and_address(config_text)
        return proxy._replace(hosts={name: address})

    def _write_settings(self, document: Document) -> None:
        """Writes the settings directly to the DCS.

        A request to the agent would be refused as a whole for one invalid value, even if the lost cluster ran with it.
        """
        cluster = self._context.read_cluster(event_history=False)
        settings_operations.update(self._context, cluster, lambda _: document, Change.RECONCILIATION)

    def _report(self, new_settings: Document, left_out: Sequence[str], config_text: str) -> Sequence[str]:
        """Returns the lines that tell the user what was restored, and what was not."""
        stored_service = self._service
        layout = hosts.LAYOUT
        has_former_ca = self._ca is not None and host.text_of(layout.ca_certificate) == self._ca.certificate
        has_former_passwords = (
            stored_service is not None and not self._copy and _has_role_passwords(config_text, stored_service.accounts)
        )
        restored = ["the data", "the last settings" if stored_service else "the settings of that backup"]
        if new_settings.get("notify"):
            restored.append("the alerts")
        if has_former_ca:
            restored.append("the CA")
        restored.append("all passwords" if has_former_passwords else "the applications' passwords")

        settings, _ = settings_document.read(new_settings)
        not_restored = [f"the settings {', '.join(left_out)}"] if left_out else []
        if not has_former_ca:
            not_restored.append(f"the CA: clients that verify the server need the new {layout.ca_certificate}")
        if not has_former_passwords:
            not_restored.append(f"the agents' passwords: the new ones are in {layout.configuration}")
        if settings.slots:
            not_restored.append("the positions of the slots: their consumers must start over")
        not_restored.append("the old hosts' own settings, such as tags; ALTER SYSTEM since the backup; the event history")

        lines = [f"Restored: {', '.join(restored)}.", "Not restored:", *(f"  - {item}" for item in not_restored)]
        if settings.synchronous_mode_strict:
            lines.append("Commits wait until another host has joined.")
        return tuple(lines)


def with_accounts(config_text: str, accounts: Mapping[str, object]) -> str:
    """Returns the agent's configuration with these accounts.

    Each key of `accounts` is the account's path in the configuration, such as postgresql.authentication.superuser.
    A database role gets the former password only if it has the former name. It is never renamed, as pg_hba.conf names it.
    """
    for dotted_path, value in accounts.items():
        path = dotted_path.split(".")
        account = json_values.fields(value)
        if path[0] == "restapi":
            config_text = yaml_edit.put(config_text, path, {name: account.get(name) for name in ("username", "password")})
        elif _configured_role(config_text, path[-1]).get("username") == account.get("username"):
            config_text = yaml_edit.put(config_text, (*path, "password"), account.get("password"))
    return config_text


def _has_role_passwords(config_text: str, accounts: Mapping[str, object]) -> bool:
    """Returns whether the agent's configuration has the passwords of the database roles in `accounts`."""
    roles = {kind: accounts.get(f"postgresql.authentication.{kind}") for kind in ("superuser", "replication")}
    return all(
        _configured_role(config_text, kind).get("password") == json_values.fields(account).get("password")
        for kind, account in roles.items()
    )


def _configured_role(config_text: str, kind: str) -> Mapping[str, object]:
    authentication = json_values.fields(configuration.section(config_text, "postgresql").get("authentication"))
    return json_values.fields(authentication.get(kind))
