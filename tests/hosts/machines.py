"""The hosts of scripts/hosts.sh as the fixture `hosts` gives them to a test: bare, or as a running cluster."""

import os
import re
import shlex
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

from pgctl.model.values import addresses
from tests.hosts import snapshots
from tests.hosts.shell import PATIENCE, Failed, Shell, log, wait_for

PURGE = "DEBIAN_FRONTEND=noninteractive DPKG_MAINTSCRIPT_PACKAGE=postgresql-15 /var/lib/dpkg/info/postgresql-15.postrm purge"
"""What `apt purge` does to every server of a version."""
ROOT = Path(__file__).parents[2]
PROXIES = "haproxy pgbouncer keepalived"
"""The packages that pgctl recommends for its proxies."""
ALONE = "no member could take over from db."
"""What `pgctl status` says of a sound cluster of one member."""
TWO_HOSTS = "etcd has only two members, so neither may fail"
_SCRIPT = str(ROOT / "scripts/hosts.sh")
_INSTALL = "dpkg --force-unsafe-io -i"
"""A host's crash loses nothing that it has written, so an fsync for each file would only take time."""


def script(command, environment=None):
    """Runs a command line at the top of the checkout, with the functions of scripts/lib.sh, and returns its output."""
    words = ["sh", "-euc", f". scripts/lib.sh; {command}"]
    # It may have to make a Debian or a package first.
    done = subprocess.run(words, cwd=ROOT, env=environment, stdout=subprocess.PIPE, text=True, timeout=3600, check=True)
    return done.stdout.strip()


def at_once(action, hosts):
    """Calls `action` with each of the hosts at the same time."""
    with ThreadPoolExecutor() as pool:
        list(pool.map(action, hosts))


def full_package(package):
    """Returns the path of the pgctl-full that was built with this package."""
    return package.with_name("pgctl-full" + package.name.removeprefix("pgctl"))


def url_in(output):
    """Returns the application's connection string that `pgctl setup --database` has printed."""
    return re.search(r"postgresql://.*", output)[0]


def password_in(output):
    return re.search(r"postgresql://[^:]*:([^@]*)@", output)[1]


class Host(Shell):
    """One host, on which commands run as root."""

    def __init__(self, hosts, number):
        super().__init__(f"db{number}", [_SCRIPT, "on", str(number)], hosts.environment)
        self._hosts = hosts
        self.number = number
        self.address = hosts.address(number, network=1 if number <= 3 else 2)
        self.is_witness = False

    def endpoint(self, port):
        return addresses.join(self.address, port)

    def crash(self):
        """Cuts the power."""
        self._hosts.control("crash", self.number)

    def power(self):
        self._hosts.control("power", self.number)

    def wipe(self):
        """Cuts the power, and boots the host with a new disk that lacks pgctl."""
        self._hosts.control("wipe", self.number)

    def cut(self):
        """Pulls the network cable."""
        self._hosts.control("cut", self.number)

    def mend(self):
        self._hosts.control("mend", self.number)

    def install(self, package=None):
        """Installs a package of pgctl, by default the one under test, and its pgctl-full if it has one."""
        package = package or self._hosts.package
        for each in filter(Path.exists, (package, full_package(package))):
            self.run(f"cat >pgctl.deb && {_INSTALL} pgctl.deb >/dev/null", stdin=each.read_bytes())

    def sql(self, statements, database="postgres", **options):
        """Runs the statements one by one as the superuser, and returns their rows."""
        log.info("%s: %s", self.name, statements)
        psql = f"cd / && runuser -u postgres -- psql -qXAt -v ON_ERROR_STOP=1 {database}"
        return self.run(psql, stdin=statements.encode(), **options)

    def new_token(self):
        """Returns the command line by which another host joins."""
        return self.run("pgctl token new")

    def join_command(self, line, options=""):
        return f"{line} --yes {options} {'--witness' if self.is_witness else ''}".strip()

    def join(self, line, options=""):
        """Runs the line that another host has printed."""
        self.run(self.join_command(line, options))

    def members(self):
        """Returns the role and the state of each member by its name, as this host lists them."""
        rows = (line.split("\t") for line in self.probe("pgctl list -f tsv").splitlines()[1:])
        return {row[1]: (row[3], row[4]) for row in rows}

    def with_role(self, role):
        """Returns the host that has this role in this host's `pgctl list`, or None."""
        names = [name for name, (its_role, _) in self.members().items() if its_role == role]
        return self._hosts[int(names[0].removeprefix("db"))] if names else None

    def assert_serves(self, but=None):
        """Asserts without waiting that the cluster commits, and is healthy `but` for what matches that pattern."""
        if but is None:
            self.run("pgctl status")
        else:
            self.refuses("pgctl status", rf"accepts writes, but {but}\.\n")
        self.run("""pgctl query -d postgres -c "select pg_logical_emit_message(true, 'test', '')" """)

    def await_healthy(self, etcd="3 [a-z]*, any one"):
        """Waits until `pgctl list --check` succeeds here, and says of etcd what the regular expression does."""
        self.eventually(f"pgctl list --check >list && grep -C 9 '{etcd}' list")

    def await_synchronous_standby(self):
        return wait_for("a synchronous standby", lambda: self.with_role("Sync Standby"), every=1)


class Hosts:
    """A set of hosts, of which none runs at first. `hosts[1]` is db1, and iteration yields those that were booted.

    `client` runs this machine's programs where an application would be: in the hosts' networks, and on none of them.
    """

    def __init__(self, package, ip, environment):
        self.package = package
        self.ip = ip
        self.environment = environment
        self.keep = False
        """Whether the hosts stay when the test has ended."""
        name = script("scripts/hosts.sh name", environment)
        self.directory = Path("/var/tmp", name)
        self.shared = self.directory / "shared"
        """What all hosts mount as /srv."""
        prefix = ["nsenter", f"--net=/run/netns/{name}-switch", "sh", "-c"]
        self.client = Shell("client", prefix, environment | {"PATH": f"{_client_programs()}:{environment['PATH']}"})
        self._all = {number: Host(self, number) for number in range(1, 7)}
        self._booted = []
        self._processes = ExitStack()

    def __getitem__(self, number):
        return self._all[number]

    def __iter__(self):
        return iter(self._booted)

    def address(self, number, network=1):
        """Returns an address in the first or the second network. The hosts have 1 to 6, and the router has 254."""
        return f"fd00:24:{network + 4}::{number}" if self.ip == 6 else f"10.24.{network + 4}.{number}"

    def control(self, *words, **variables):
        """Runs a command of scripts/hosts.sh."""
        line = shlex.join(map(str, words))
        log.info("hosts.sh %s", line)
        script(f"scripts/hosts.sh {line}", self.environment | variables)

    def split(self):
        """Separates the two networks. The client still reaches both."""
        self.control("split")

    def unite(self):
        self.control("unite")

    # --- starting and ending ------------------------------------------------------------------------------

    def boot(self, count=3, package=None, *, one_network=False):
        """Boots new hosts and installs pgctl on them. Hosts 4 to 6 are in the second network, unless there is only one."""
        self.boot_bare(count, **self._choose_networks(one_network))
        at_once(lambda host: host.install(package), self)
        return self

    def _choose_networks(self, one_network):
        """Gives the hosts their addresses, and returns the variables that say so to scripts/hosts.sh."""
        if one_network:
            for host in self._all.values():
                host.address = self.address(host.number)
        return {"ONE_NETWORK": "1" if one_network else ""}

    def boot_bare(self, count=3, **variables):
        """Boots new hosts without pgctl. The variables go to scripts/hosts.sh."""
        self._claim(count)
        self.control("boot", *range(1, count + 1), **variables)

    def set_up(self, options=""):
        """Makes a cluster of hosts 1 to 3 by the three commands of the README, and returns what `setup` has printed."""
        output = self[1].run(f"pgctl setup --yes --address {self[1].address} {options}")
        second, *_, third = re.findall(r"pgctl join .*", output)
        self[2].join(second)
        self[3].join(third)
        self[1].assert_serves()
        self[1].await_healthy()
        self[3].run("cat >joined-by", stdin=third.encode())  # on its disk, so that a snapshot has it too
        return output

    def start_cluster(self, *, witness=False, one_network=False):
        """Starts the healthy cluster `shop` on hosts 1 to 3 from a snapshot. Its primary is db1, on the first timeline."""
        self[3].is_witness = witness
        debian = Path(script("scripts/hosts.sh root", self.environment)).parent
        snapshot = snapshots.provide(debian / "snapshots", self.package, (self.ip, witness), self._make_snapshot)
        self._claim(3)
        self.control("restore", snapshot, **self._choose_networks(one_network))
        stopped = ["stopped"] * (2 if witness else 3)
        wait_for("the agents", lambda: [state for _, state in self[1].members().values() if state == "stopped"] == stopped)
        self[1].run("pgctl start")
        self[1].await_healthy()
        self[1].await_synchronous_standby()
        assert self[1].with_role("Leader") is self[1]
        return self

    def _make_snapshot(self, directory):
        self.boot()
        self.set_up("--cluster shop")
        self[1].run("pgctl stop --force")  # or the next boot could end in a failover
        self.control("save", directory)
        self._booted = []

    def _claim(self, count):
        if self.directory.exists():
            raise Failed("there are hosts already: end them by `scripts/hosts.sh stop`, or name others by HOSTS=NAME")
        self.take_over(count)

    def take_over(self, count):
        """Makes these hosts the test's own, so that they go when it ends."""
        self._booted = [self[number] for number in range(1, count + 1)]

    def stop(self):
        """Removes the hosts with their disks, unless they belong to another run."""
        if self._booted:
            self.control("stop")
            self._booted = []

    def close(self):
        self._processes.close()
        if not self.keep:
            self.stop()

    # --- programs -----------------------------------------------------------------------------------------

    def install_packages(self, names, on=None):
        """Installs packages of Debian, by default on all hosts. These reach no archive, so the files go to /srv/debs."""
        directory = self.download_packages(names, self.shared / "debs" / names.replace(" ", "-"))
        at_once(lambda host: host.run(f"{_INSTALL} /srv/debs/{directory.name}/*.deb >/dev/null"), on or self)

    def download_packages(self, names, directory):
        """Fetches these packages with all that a new host lacks for them, once, and returns the directory."""
        if not directory.exists():
            (directory / "partial").mkdir(parents=True)
            status = Path(script("scripts/hosts.sh root", self.environment), "var/lib/dpkg/status")
            script(
                "apt-get -qq -y --download-only --no-install-recommends -o Dir::Cache::pkgcache= -o APT::Sandbox::User=root "
                f"-o Dir::Cache::archives={directory} -o Dir::State::status={status} "
                f"-o Debug::NoLocking=1 install {names}"  # it only reads that status, as other runs may at the same time
            )
        return directory

    def spawn(self, command, shell=None, **options):
        """Starts a command, by default as a client, that ends with the test at the latest. The options go to Popen."""
        shell = shell or self.client
        log.info("%s# %s &", shell.name, command)
        words = [*shell.prefix, command]
        options = {"stdin": subprocess.DEVNULL, "cwd": ROOT, "env": shell.environment, "start_new_session": True} | options
        process = subprocess.Popen(words, **options)
        self._processes.callback(end, process)
        return process

    def log_journals(self):
        """Logs the last lines of pgctl's units on each host that is running."""
        for host in self:
            host.attempt("journalctl --no-pager --no-hostname -n 60 -u pgctl-agent -u pgctl-proxy")


def end(process):
    """Ends a process of `Hosts.spawn`, with its children."""
    if process.poll() is None:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
    process.wait(PATIENCE)


def _client_programs():
    """Returns the directory of the newest psql and pgbench. Debian's wrappers in PATH start slowly."""
    directories = [each.parent for each in Path("/usr/lib/postgresql").glob("*/bin/pgbench")]
    return max(directories, key=lambda directory: float(directory.parent.name), default="/usr/bin")
