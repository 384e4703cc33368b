"""What an agent can be asked about its host: to admit another, to restart etcd, about proxies, and to change a secret."""

from typing import Annotated, NamedTuple

from pgctl.model.reports.etcd_status import EtcdHost
from pgctl.model.settings import proxy_setting
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.model.values.json_codec import Form
from pgctl.rest.operation import DOCUMENT, DryRun, Level, Operation
from pgctl.setup import admission
from pgctl.setup.proxy.standing import Standing
from pgctl.setup.rotation.progress import Progress, Secret, Step


class CheckProxies(NamedTuple):
    proxy: Annotated[Proxy, Form(proxy_setting.read)]


class Rotate(NamedTuple):
    """`mark` names the change. `new` and `replaces` belong to the step TAKE, and `to` to SPREAD."""

    secret: Secret
    mark: str | None = None
    new: object = None
    replaces: str | None = None
    to: str = ""


TELL_NEEDS = Operation("POST", "/join", Level.NOTHING, admission.Inquiry, DOCUMENT, 30, {"dry_run": True})
JOIN = Operation("POST", "/join", Level.NOTHING, Form(admission.read_request), admission.Answer, 30)
RESTART_ETCD = Operation("POST", "/restart-etcd", Level.OPERATE, DryRun, EtcdHost, 90)  # etcd reads all its data first
CHECK_PROXIES = Operation("POST", "/proxy-check", Level.ADMINISTER, CheckProxies, Standing, 20)
ROTATE = {step: Operation("POST", "/rotate", Level.ADMINISTER, Rotate, Progress, 120, {"step": step}) for step in Step}
