"""A member's steps in a change of the passwords or the CA. `pgctl rotate` asks for them, in the order that is safe."""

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
from pgctl.primitives.errors import PgctlError, RequestRefused
from pgctl.primitives.units import Seconds
from pgctl.setup import admission, ca, etcd_program, host, operations, renewal
from pgctl.setup.operations import Rotate
from pgctl.setup.proxy import programs
from pgctl.setup.rotation import authority, passwords, presented, progress
from pgctl.setup.rotation.presented import Listener
from pgctl.setup.rotation.progress import Progress, Secret, Step

log = logging.getLogger(__name__)

_APPLY_TIMEOUT = 30.0
_TAKE_TIMEOUT = Seconds(40.0)
_POLL_INTERVAL = Seconds(0.1)


def answer(step: Step, services: SharedServices, command: Command[Rotate]) -> Progress:
    """Takes that step. Raises PgctlError."""
    own = services.own.read()
    body = command.body
    if not renewal.has_ca(own) or own.source != admission.layout_of(own).configuration:
        raise RequestRefused("it was not made by `pgctl setup` or `pgctl join`")
    if not own.rest.administrator.password:  # or anybody could send a secret
        raise RequestRefused("its file has no restapi.authentication")
    kind = body.secret
    secret = _PasswordRotation(services) if kind is Secret.PASSWORDS else _CaRotation(services)
    if step is Step.TAKE:
        secret.take(body.new, body.replaces or None)
        log.info("took a new secret beside the old one  secret=%s", kind)
    elif step is not Step.REPORT and body.mark != secret.progress().mark:
        raise RequestRefused("another change is under way")
    elif step is Step.SPREAD and body.to == own.agent.name:  # a call would wait for this one to end
        secret.take(secret.newest(), None)
    elif step is Step.SPREAD:
        _send_secret(services, body.to, Rotate(kind, new=secret.newest()))
    elif step is Step.USE:
        secret.use()
    elif step is Step.FINISH:
        secret.finish()
        log.info("dropped the old secret  secret=%s", kind)
    return secret.progress()


def _send_secret(services: SharedServices, name: str, body: Rotate) -> None:
    """The client verifies the member's certificate before the secret is sent."""
    cluster = services.published_state.last_view.cluster
    member = cluster.member_of_pair(name) if cluster else None
    ctl = services.own.read().ctl
    if member is None or not (member.api_url or "").startswith("https:") or ctl.insecure or not ctl.members_verify:
        raise RequestRefused(f"{name} is not a running member whose certificate is verified")
    services.client.ask(
        member, operations.ROTATE[Step.TAKE], body, budget=_TAKE_TIMEOUT, otherwise=f"{name} has not taken it"
    )


class _Rotation:
    def __init__(self, services: SharedServices) -> None:
        self._services = services
        self._own = services.own.read()
        self._layout = admission.layout_of(self._own)

    def _wait(self, problem: Callable[[], str | None]) -> None:
        clock = self._services.clock
        deadline = clock.now() + _APPLY_TIMEOUT
        while (found := problem()) is not None:
            if clock.now() > deadline or self._services.tasks.stopped():
                raise PgctlError(found, hint="On that host: journalctl -u pgctl-agent -u pgctl-proxy.")
            clock.sleep(_POLL_INTERVAL)

    def _reload(self, holds: Callable[[Configuration], bool] = lambda _: True) -> None:
        """Waits until the agent, and with it the server, has read its files again."""
        own = self._services.own
        before = own.read()
        own.ask_reload()
        self._wait(lambda: None if own.read() is not before and holds(own.read()) else "the agent does not apply its file")


class _PasswordRotation(_Rotation):
    def _text(self) -> str:
        return host.required_text(self._layout.configuration)

    def progress(self) -> Progress:
        return passwords.progress(self._text())

    def newest(self) -> object:
        return passwords.current(self._text())

    def take(self, new: object, replaces: str | None) -> None:
        given = {key: value for key, value in json_values.fields(new).items() if isinstance(value, str) and value}

        def change(text: str) -> str:
            changed = passwords.with_new(text, given)
            progress.check_take(passwords.progress(text), passwords.progress(changed).mark, replaces)
            return changed

        self._apply(change)

    def use(self) -> None:
        """The roles have just changed. pgctl-proxy.service would tell the pooler too, but only seconds later."""
        role = self._own.postgres.superuser
        if os.path.exists(programs.auth_file_path(self._layout)):
            number = host.main_pid(programs.PGBOUNCER.unit)
            with host.locked(self._layout):
                host.Worker(self._layout).run([programs.auth_file(self._layout, (role.username, role.password))])
            if number:
                with suppress(ProcessLookupError):
                    os.kill(number, signal.SIGHUP)

    def finish(self) -> None:
        self._apply(passwords.without_previous)

    def _apply(self, change: Callable[[str], str]) -> None:
        """A password from the environment would override the file's, so the running agent must show each."""
        admission.change_file(self._layout, change)
        wanted = {(each.username, each.password, each.previous) for each in passwords.accounts(self._text())}

        def holds(own: Configuration) -> bool:
            used = (own.postgres.superuser, own.postgres.replication, own.rest.administrator)
            return all((each.username, each.password, each.previous_password) in wanted for each in used if each.password)

        self._reload(holds)


class _CaRotation(_Rotation):
    def progress(self) -> Progress:
        return authority.read_progress(self._layout)

    def newest(self) -> object:
        return host.required_text(self._layout.ca_key)

    def take(self, new: object, replaces: str | None) -> None:
        authority.take(self._layout, self._own.agent.name, str(new), replaces, self._services.clock.wall())
        self._reload()

    def use(self) -> None:
        """Waits for the programs that need a reload. The agent and etcd read the files for each connection."""
        self._wait(lambda: next(filter(None, map(self._outdated, self._listeners())), None))

    def _listeners(self) -> Iterator[Listener]:
        address, port = addresses.split(self._own.postgres.connect_address, 5432) or ("localhost", 5432)
        yield Listener("PostgreSQL", address, port, presented.SSL_REQUEST)
        if os.path.exists(programs.HAPROXY.path):
            yield Listener("HAProxy", address, MEMBER_PORT, presented.PROXY_HEADER)
        if os.path.exists(programs.PGBOUNCER.path):
            yield Listener("PgBouncer", address, POOLER_PORT, presented.SSL_REQUEST)

    def _outdated(self, listener: Listener) -> str | None:
        """A program that does not run reads the new files when it starts. One with the user's own certificate keeps it."""
        try:
            shown = presented.read_certificate(listener, self._layout)
        except ConnectionRefusedError:
            return None
        except OSError as error:
            return f"{listener.name} does not answer on port {listener.port}: {error}"
        old = shown is not None and any(
            ca.is_issued_by(shown, each) for each in authority.read_previous_anchors(self._layout)
        )
        return f"{listener.name} still presents a certificate of the old CA" if old else None

    def finish(self) -> None:
        authority.drop_previous(self._layout)
        self._reload()
        if self.progress().pending and (
            problem := etcd_program.restart(self._own, self._services.clock, dry_run=False).problem
        ):
            raise PgctlError("its etcd cannot restart now", detail=problem)
