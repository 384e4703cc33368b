"""`pgctl rotate passwords` on real servers, with members that have the files and certificates of `pgctl setup`."""

import os
import shutil
import subprocess
import sys
from contextlib import ExitStack, closing
from dataclasses import replace
from pathlib import Path

import psycopg2
import pytest
import yaml

from pgctl.config.layout import Layout
from pgctl.setup.certificates import ca
from pgctl.setup.system import host
from tests.e2e.cluster import PATIENCE, PGCTL, Cluster
from tests.e2e.editing import section
from tests.e2e.passwords import accounts, break_sessions

pytestmark = [pytest.mark.e2e, pytest.mark.store("sqlite")]

# The command knows no other place than /etc/pgctl. So a member's processes get an /etc that links to all of the real one.
_WITH_OWN_ETC = """
mount --rbind /etc "$1/real-etc"
mount --bind "$1/etc" /etc
shift
exec unshare --user --map-user={user} --map-group={group} "$@"
"""


class InstalledCluster(Cluster):
    """Each member finds its configuration, its certificate and the cluster's CA in /etc/pgctl."""

    def layout(self, name):
        """Returns where the test sees the member's /etc/pgctl."""
        return Layout(self.plan.path(name, "etc", "pgctl"))

    def install(self):
        first = self.layout(self.names[0])
        host.Worker(first).run([ca.create(first)])
        for name in self.names:
            layout = self.layout(name)
            if layout != first:
                Path(layout.directory).mkdir(parents=True)
                shutil.copy(first.ca_key, layout.ca_key)
                shutil.copy(first.ca_certificate, layout.ca_certificate)
            host.Worker(layout).run(ca.certify(layout, name, "127.0.0.1"))
            self._write_configuration(name)
            real = Path(self.plan.path(name, "real-etc"))
            real.mkdir()
            for entry in set(os.listdir("/etc")) - {"pgctl"}:
                Path(self.plan.path(name, "etc", entry)).symlink_to(real / entry)
        return self

    def _write_configuration(self, name):
        usual = Layout()
        document = yaml.safe_load(Path(self.plan.agent_file(self.plan.node(name))).read_text())
        document["restapi"].update(certfile=usual.certificate, keyfile=usual.key, cafile=usual.ca_certificate)
        document["ctl"] = {"cacert": usual.ca_certificate, "verify": "full"}
        section(document, "postgresql", "parameters").update(wal_retrieve_retry_interval=200)
        path = Path(self.layout(name).configuration)
        path.touch(0o600)
        path.write_text(yaml.safe_dump(document))

    def on(self, name, *command):
        """Returns the words that run the command on the member's host."""
        script = _WITH_OWN_ETC.format(user=os.getuid(), group=os.getgid())
        return [
            "unshare",
            "--user",
            "--map-root-user",
            "--mount",
            "sh",
            "-euc",
            script,
            "sh",
            self.plan.path(name),
            *command,
        ]

    def start_agent(self, name):
        command = self.on(name, sys.executable, "-m", "pgctl.agent.main", Layout().configuration)
        self.agents[name] = self._spawn(command, self.plan.log_file(name))

    def passwords(self, name, key):
        """Returns the `password` or the `previous_password` of each account in the member's file."""
        document = yaml.safe_load(Path(self.layout(name).configuration).read_text())
        return {role: account[key] for role, account in accounts(document).items() if account.get(key)}


@pytest.fixture
def pair(tmp_path, bin_dir):
    cluster = InstalledCluster(str(tmp_path / "cluster"), nodes=2, bin_dir=str(bin_dir), head_start=True)
    with cluster.install().running() as running:
        yield running


def test_the_old_passwords_stay_until_the_standby_has_replayed_the_new_ones(pair, tmp_path):
    leader = pair.wait_leader()
    (standby,) = pair.replicas()
    old = pair.passwords(leader, "password")
    output = tmp_path / "output"
    server_log = Path(pair.plan.data_dir(pair.plan.node(standby)), "log", "server.log")

    def refused_logins():
        return server_log.read_text().count('password authentication failed for user "postgres"')

    def wait_while_it_runs(what, reached):
        pair.wait(what, lambda: reached() or rotate.poll() is not None)

    with ExitStack() as stack:
        session = stack.enter_context(closing(pair.connect(standby, timeout=pair.query_timeout)))
        session.cursor().execute("SELECT pg_wal_replay_pause()")
        command = pair.on(leader, *PGCTL, "rotate", "passwords", "--yes")
        file = stack.enter_context(output.open("w"))
        rotate = stack.enter_context(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file))
        stack.callback(rotate.kill)
        wait_while_it_runs("the roles are changed", lambda: "have their new passwords" in output.read_text())
        enough = refused_logins() + 3
        wait_while_it_runs("the command tries the standby again and again", lambda: refused_logins() >= enough)
        # The standby's server knows only the old passwords, so its agent would be shut out without them.
        for name in pair.names:
            assert pair.passwords(name, "previous_password") == old, output.read_text()
        assert rotate.poll() is None, output.read_text()

        session.cursor().execute("SELECT pg_wal_replay_resume()")
        assert rotate.wait(PATIENCE) == 0, output.read_text()

    new = pair.passwords(leader, "password")
    assert new.keys() == old.keys() and not set(new.values()) & set(old.values())
    for name in pair.names:
        assert pair.passwords(name, "password") == new
        assert pair.passwords(name, "previous_password") == {}
        with pytest.raises(psycopg2.OperationalError, match="password authentication failed"):
            pair.connect(name, password=old["superuser"])
    pair.plan = replace(pair.plan, passwords={**pair.plan.passwords, **new})
    break_sessions(pair)
