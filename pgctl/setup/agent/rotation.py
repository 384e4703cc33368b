"""Carries out a member's steps in a rotation of the passwords or the CA. `pgctl rotate` requests them in a safe order.

A rotation replaces a secret that all hosts share. Its steps are:

* REPORT changes nothing.
* TAKE: the member accepts a new secret in addition to the old one.
* SPREAD: the member sends its new secret to another member, as a TAKE.
* USE: the programs on the member's host change to the new secret.
* FINISH: the member drops the old secret.

A *mark* is the hash of a secret. By it a request says which rotation it belongs to. A TAKE has `replaces` instead: the mark
of the secret that the member must have so far, or None if any will do.
"""

import logging
import os
import signal
from collections.abc import Callable, Iterator
from contextlib import suppress

from pgctl.agent.shared.command_queue import Command
from pgctl.agent.shared.services import SharedServices
from pgctl.config.sections import Configuration
from pgctl.model.settings.proxy_setting import MEMBER_PORT, POOLER_PORT
from pgctl.model.values import addresses, json_values
from pgctl.primitives.errors import OutcomeUnknown, PgctlError, RequestRefused
from pgctl.primitives.units import Seconds
from pgctl.setup import operations
from pgctl.setup.certificates import admission, ca, renewal
from pgctl.setup.etcd import etcd_program
from pgctl.setup.operations import Rotate
from pgctl.setup.proxy import programs
from pgctl.setup.rotation import authority, passwords, presented, progress
from pgctl.setup.rotation.presented import Listener
from pgctl.setup.rotation.progress import Progress, Secret, Step
from pgctl.setup.system import host

log = logging.getLogger(__name__)

_APPLY_TIMEOUT = 30.0
_TAKE_TIMEOUT = Seconds(40.0)
_POLL_INTERVAL = Seconds(0.1)
_PASSWORD_FILE_HINT = (
    "Change the password where that file is made, keep the old one as previous_password_file, run `pgctl reload`, and "
    "then change the role: docs/how-to/secrets.md#passwords-from-files"
)


def answer(step: Step, services: SharedServices, command: Command[Rotate]) -> Progress:
    """Carries out the step, and returns how far this member is with the rotation. Raises PgctlError."""
    config = services.own.read()
    request = command.body
    _require_rotatable(config)
    kind = request.secret
    rotation = _PasswordRotation(services) if kind is Secret.PASSWORDS else _CaRotation(services)
    if step is Step.TAKE:
        rotation.take(request.new, request.replaces or None)
        log.info("took a new secret beside the old one  secret=%s", kind)
    elif step is not Step.REPORT and request.mark != rotation.progress().mark:
        raise RequestRefused("another change is under way")
    elif step is Step.SPREAD and request.to == config.agent.name:
        # The member sends the secret to itself, which completes a TAKE that was interrupted here. It does not call its own
        # REST API, because that request would wait for the present one to end.
        rotation.take(rotation.read_newest_secret(), replaces=None)
    elif step is Step.SPREAD:
        _send_secret(services, request.to, Rotate(kind, new=rotation.read_newest_secret()))
    elif step is Step.USE:
        rotation.use()
    elif step is Step.FINISH:
        rotation.finish()
        log.info("dropped the old secret  secret=%s", kind)
    return rotation.progress()


def _require_rotatable(config: Configuration) -> None:
    """Raises RequestRefused unless pgctl has written this member's files, and its REST API needs a login."""
    if not renewal.has_ca(config) or config.source != admission.layout_of(config).configuration:
        raise RequestRefused("it was not made by `pgctl setup` or `pgctl join`")
    if not config.rest.administrator.password:  # otherwise anybody could send a secret
        raise RequestRefused("its file has no restapi.authentication")


def _send_secret(services: SharedServices, name: str, request: Rotate) -> None:
    """Asks the member `name` to take the secret, but only over a connection on which its certificate is verified."""
    cluster = services.published_state.last_view.cluster
    member = cluster.member_of_pair(name) if cluster else None
    ctl = services.own.read().ctl
    verifies_certificates = not ctl.insecure and ctl.members_verify
    if member is None or not (member.api_url or "").startswith("https:") or not verifies_certificates:
        raise RequestRefused(f"{name} is not a running member whose certificate is verified")
    services.client.ask(
        member, operations.ROTATE[Step.TAKE], request, budget=_TAKE_TIMEOUT, otherwise=f"{name} has not taken it"
    )


class _Rotation:
    """What both kinds of rotation share: this member's files, and waiting for a change of them to take effect."""

    def __init__(self, services: SharedServices) -> None:
        self._services = services
        self._config = services.own.read()
        self._layout = admission.layout_of(self._config)

    def _wait(self, find_problem: Callable[[], str | None]) -> None:
        """Waits until `find_problem` returns None. At the time limit, or if the agent stops, raises the last problem."""
        clock = self._services.clock
        deadline = clock.now() + _APPLY_TIMEOUT
        while (problem := find_problem()) is not None:
            if clock.now() > deadline or self._services.tasks.stopped():
                raise OutcomeUnknown(problem, hint="On that host: journalctl -u pgctl-agent -u pgctl-proxy.")
            clock.sleep(_POLL_INTERVAL)

    def _reload(self, is_applied: Callable[[Configuration], bool] = lambda _: True) -> None:
        """Has the agent and its server read their files again, and waits until the new configuration `is_applied`."""
        config_source = self._services.own
        old_config = config_source.read()
        config_source.ask_reload()

        def find_problem() -> str | None:
            # Each reload makes a new object, even if the file is unchanged.
            has_reloaded = config_source.read() is not old_config
            return None if has_reloaded and is_applied(config_source.read()) else "the agent does not apply its file"

        self._wait(find_problem)


class _PasswordRotation(_Rotation):
    """Carries out the steps for the passwords, which are in pgctl.yaml."""

    def _read_file(self) -> str:
        """Returns the text of pgctl.yaml. Raises RequestRefused, already in the first step, if a password is elsewhere."""
        text = host.required_text(self._layout.configuration)
        if reason := passwords.in_file(text, also=self._config.secret_files):
            raise RequestRefused(f"{reason}, which pgctl never writes", hint=_PASSWORD_FILE_HINT)
        return text

    def progress(self) -> Progress:
        return passwords.progress(self._read_file())

    def read_newest_secret(self) -> object:
        return passwords.current(self._read_file())

    def take(self, new_secret: object, replaces: str | None) -> None:
        new_passwords = {
            key: value for key, value in json_values.fields(new_secret).items() if isinstance(value, str) and value
        }

        def put_new_passwords(text: str) -> str:
            new_text = passwords.with_new(text, new_passwords)
            progress.check_take(passwords.progress(text), passwords.progress(new_text).mark, replaces)
            return new_text

        self._change_file_and_reload(put_new_passwords)

    def use(self) -> None:
        """Gives PgBouncer the superuser's new password, which PostgreSQL has just been given.

        pgctl-proxy.service would do that too, but only seconds later.
        """
        superuser = self._config.postgres.superuser
        if os.path.exists(programs.auth_file_path(self._layout)):
            pooler_pid = host.main_pid(programs.PGBOUNCER.unit)
            with host.locked(self._layout):
                host.Worker(self._layout).run([programs.auth_file(self._layout, (superuser.username, superuser.password))])
            if pooler_pid:
                with suppress(ProcessLookupError):
                    os.kill(pooler_pid, signal.SIGHUP)

    def finish(self) -> None:
        self._change_file_and_reload(passwords.without_previous)

    def _change_file_and_reload(self, change: Callable[[str], str]) -> None:
        """Changes pgctl.yaml, and waits until the agent runs with the passwords of the changed file.

        That is checked, because a password from the environment would override the file's.
        """
        self._read_file()  # refuses before anything is written
        admission.change_file(self._layout, change)
        accounts = passwords.accounts(self._read_file())
        in_file = {(account.username, account.password, account.previous) for account in accounts}

        def is_applied(config: Configuration) -> bool:
            logins = (config.postgres.superuser, config.postgres.replication, config.rest.administrator)
            in_effect = {(login.username, login.password, login.previous_password) for login in logins if login.password}
            return in_effect <= in_file

        self._reload(is_applied)


class _CaRotation(_Rotation):
    """Carries out the steps for the CA, which is in `ca.key` and `ca.crt`."""

    def progress(self) -> Progress:
        return authority.read_progress(self._layout)

    def read_newest_secret(self) -> object:
        return host.required_text(self._layout.ca_key)

    def take(self, new_secret: object, replaces: str | None) -> None:
        authority.take(self._layout, self._config.agent.name, str(new_secret), replaces, self._services.clock.wall())
        self._reload()

    def use(self) -> None:
        """Waits until PostgreSQL and the proxies present the new certificate, for which they need a reload.

        The agent and etcd need none, because they read their certificate for each connection.
        """
        self._wait(self._find_first_problem)

    def _find_first_problem(self) -> str | None:
        for listener in self._listeners():
            if problem := self._find_problem(listener):
                return problem
        return None

    def _listeners(self) -> Iterator[Listener]:
        address, port = addresses.split(self._config.postgres.connect_address, 5432) or ("localhost", 5432)
        yield Listener("PostgreSQL", address, port, presented.SSL_REQUEST)
        if os.path.exists(programs.HAPROXY.path):
            yield Listener("HAProxy", address, MEMBER_PORT, presented.PROXY_HEADER)
        if os.path.exists(programs.PGBOUNCER.path):
            yield Listener("PgBouncer", address, POOLER_PORT, presented.SSL_REQUEST)

    def _find_problem(self, listener: Listener) -> str | None:
        """Returns a sentence if the program does not answer, or still presents a certificate of the old CA.

        A program that does not run is no problem, because it reads the new files when it starts. Neither is one that
        presents a certificate of the user's own.
        """
        try:
            certificate = presented.read_certificate(listener, self._layout)
        except ConnectionRefusedError:
            return None
        except OSError as error:
            return f"{listener.name} does not answer on port {listener.port}: {error}"
        if certificate is None:
            return None
        is_from_old_ca = any(
            ca.is_issued_by(certificate, anchor) for anchor in authority.read_previous_anchors(self._layout)
        )
        return f"{listener.name} still presents a certificate of the old CA" if is_from_old_ca else None

    def finish(self) -> None:
        authority.drop_previous(self._layout)
        self._reload()
        if self.progress().pending:  # etcd trusts the old CA until it restarts
            report = etcd_program.restart(self._config, self._services.clock, dry_run=False)
            if report.problem:
                raise PgctlError("its etcd cannot restart now", detail=report.problem)
