"""An example of a host, of the member on it, and of its proxies."""

from pgctl.config.layout import Layout
from pgctl.model.settings.proxy_setting import Proxy
from pgctl.setup.files import configuration, defaults
from pgctl.setup.files.configuration import Member
from pgctl.setup.proxy.programs import ThisHost
from pgctl.setup.system.facts import Directory, Host, Needs, debian_server

THREE = Proxy({"db1": "192.0.2.1", "db2": "192.0.2.2", "db3": "192.0.2.3"}, "192.0.2.50", pooler=True)
SITE = ThisHost("db2", "192.0.2.2/24", "eth0", True, 5432, ("postgres", 'se"cret'), defaults.rules())
LAYOUT = Layout()
DATA = "/var/lib/postgresql/data"
MEMBER = Member("prod", "db1", "192.0.2.1", 5432, "/var/lib/postgresql/data", "/usr/lib/postgresql/15/bin")
HOST = Host("db1", ("192.0.2.1",), {MEMBER.bin_dir: 15}, etcd_version="3.4.23", etcd_space=1024**3, data=Directory(DATA))
NEEDS = Needs(MEMBER.address, DATA, 5432, MEMBER.bin_dir, is_first=True)
MAIN = debian_server("15/main", 5432, "/var/lib/postgresql/15/main")._replace(starts_at_boot=True, is_running=True)


def text(member=MEMBER):
    return configuration.agent_file(member, LAYOUT, lambda: "secret")
