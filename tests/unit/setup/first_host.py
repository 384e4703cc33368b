"""The first host of a cluster, which admits the others."""

from pgctl.config import build
from pgctl.config.layout import Layout
from pgctl.config.reader import Reader
from pgctl.dcs.cluster_store import ClusterStore
from pgctl.primitives.clock import SystemClock
from pgctl.primitives.units import Wall
from pgctl.setup.certificates import admission, ca
from pgctl.setup.certificates.admission import Admission
from pgctl.setup.files import configuration
from pgctl.setup.system import host
from pgctl.setup.system.steps import File
from tests.inproc import InprocStore, SharedStore
from tests.unit.setup.examples import MEMBER

SECRET = "5" * 32


class TurnedClock(SystemClock):
    """The wall clock can be turned."""

    ahead = 0.0

    def wall(self):
        return Wall(super().wall() + self.ahead)


class FirstHost:
    """A member that has a CA, and another host that wants to join."""

    def __init__(self, root):
        self.clock = TurnedClock()
        self.store = ClusterStore(InprocStore(SharedStore(self.clock), "db1", self.clock), "prod")
        self.layout, self.other = Layout(str(root / "db1")), Layout(str(root / "db2"))
        text = configuration.agent_file(MEMBER, self.layout, lambda: "secret")
        steps = (ca.create(self.layout), *ca.certify(self.layout, "db1", "192.0.2.1"))
        host.Worker(self.layout).run([*steps, File(self.layout.configuration, text)])
        reader = Reader(configuration.section(f"all:\n{text}".replace("\n", "\n  "), "all"))
        self.own = build.configuration(reader, source=self.layout.configuration, run_dir=lambda named, _: named, home="")
        self.admission = Admission(self.store, self.clock)
        certificate = host.text_of(self.layout.ca_certificate)
        self.token = admission.new_token(self.store, certificate, SECRET, self.clock.wall())

    def ask(self, name="db2", secret=SECRET, **more):
        layout = Layout(f"{self.other.directory}-{name}")
        host.Worker(layout).run([ca.request_certificate(layout, name)])
        body = {"secret": secret, "name": name, "address": "192.0.2.2", "time": self.clock.wall()}
        return self.admission.admit(
            admission.read_request({**body, "certificate": host.text_of(layout.request), **more}), self.own
        )
