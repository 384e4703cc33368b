"""The REST operations that this feature adds: admit a host, restart etcd, check the proxies, and rotate a secret.

`Level` is the right that a caller needs, and `within` the seconds after which the agent answers 503. Operations that share a
path are told apart by their `verb`, which are fields of the request's body.
"""

from typing import Annotated, NamedTuple

from pgctl.model.reports.etcd_status import EtcdHost
from pgctl.model.settings import proxy_setting
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.model.values.json_codec import Form
from pgctl.rest.operation import DOCUMENT, DryRun, Level, Operation
from pgctl.setup.certificates import admission
from pgctl.setup.proxy.standing import Standing
from pgctl.setup.rotation.progress import Progress, Secret, Step


class CheckProxies(NamedTuple):
    """Asks a member whether its host can run the proxies of this setting, and whether it already does."""

    proxy: Annotated[Proxy, Form(proxy_setting.read)]


class Rotate(NamedTuple):
    """Asks a member for one step in the rotation of a secret. The steps are those of `rotation.progress.Step`."""

    secret: Secret
    mark: str | None = None
    """The hash of the new secret. The steps SPREAD, USE and FINISH are refused if the member has another one."""
    new: object = None
    """For the step TAKE: the new passwords, or the text of the new `ca.key`."""
    replaces: str | None = None
    """For the step TAKE: the hash of the secret that the member is expected to have now."""
    to: str = ""
    """For the step SPREAD: the name of the member that is to get the secret."""


# A joining host has no password yet. It proves its right by the token in its request.
TELL_NEEDS = Operation("POST", "/join", Level.NOTHING, admission.Inquiry, DOCUMENT, within=30, verb={"dry_run": True})
JOIN = Operation("POST", "/join", Level.NOTHING, Form(admission.read_request), admission.Answer, within=30)
RESTART_ETCD = Operation("POST", "/restart-etcd", Level.OPERATE, DryRun, EtcdHost, within=90)
"""The time limit is long, because etcd reads all its data when it starts."""
CHECK_PROXIES = Operation("POST", "/proxy-check", Level.ADMINISTER, CheckProxies, Standing, within=20, is_question=True)
ROTATE = {
    step: Operation(
        "POST",
        "/rotate",
        Level.ADMINISTER,
        Rotate,
        Progress,
        within=120,
        verb={"step": step},
        is_question=step is Step.REPORT,
    )
    for step in Step
}
