"""Root becomes the user who controls what it is about to use, or refuses. The programs run as processes of their own."""

import fcntl
import json
import os
import pwd
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from pgctl.config import privileges
from pgctl.config.privileges import ANYBODY

USER, OTHER = pwd.getpwnam("nobody"), pwd.getpwnam("daemon")
AGENT = "scope: prod\nname: a\nrestapi: {listen: '127.0.0.1:8008'}\n"


@pytest.fixture
def place():
    """A directory that all may enter. In it USER owns `theirs`, and only root may enter `private`."""
    with tempfile.TemporaryDirectory(dir="/tmp") as name:
        os.chmod(name, 0o755)
        Path(name, "private").mkdir(mode=0o700)
        Path(name, "theirs").mkdir()
        os.chown(f"{name}/theirs", USER.pw_uid, USER.pw_gid)
        yield Path(name)


def write(path, text, user=None, mode=0o644):
    path.write_text(text)
    path.chmod(mode)
    if user:
        os.chown(path, user.pw_uid, user.pw_gid)
    return path


def python(*words, **options):
    return subprocess.run([sys.executable, *map(str, words)], capture_output=True, text=True, check=False, **options)


def pgctl(config, *words, **options):
    return python("-m", "pgctl.cli.main", "-c", config, *words, **options)


def reporter(path, place, user=None):
    """A program that records its ids, session and environment."""
    return write(path, f"#!/bin/sh\n(id -u; id -G; cut -d' ' -f6 /proc/$$/stat; env) >{place}/theirs/ran\n", user, 0o755)


def ran_as(place):
    uid, groups, *_ = (place / "theirs/ran").read_text().splitlines()
    return int(uid), "0" in groups.split()


def test_a_path_is_controlled_by_the_owners_of_its_parts(tmp_path):
    assert privileges.controllers("/usr/bin/../bin/env") == privileges.controllers("/dev/null") == set()
    assert privileges.controllers(str(tmp_path)) - {ANYBODY} == {os.getuid()} - {0}
    assert privileges.controllers("/tmp") == set()
    assert privileges.controllers("/tmp/no such file") == {ANYBODY}


@pytest.mark.root
def test_links_directories_groups_and_modes_count(place):
    def controllers(name):
        return privileges.controllers(f"{place}/{name}")

    own = write(place / "own", "")
    (place / "theirs/link").symlink_to(own)
    (place / "way").symlink_to("private/../theirs/link")
    (place / "circle").symlink_to("circle")
    assert controllers("own") == controllers("circle") == controllers("missing") == set()
    assert controllers("way") == controllers("theirs/missing") == controllers("theirs/../own") == {USER.pw_uid}
    os.chown(own, 0, OTHER.pw_gid)
    assert controllers("own") == set()
    own.chmod(0o664)
    assert OTHER.pw_uid in controllers("own")
    own.chmod(0o646)
    assert controllers("own") == {ANYBODY}


@pytest.mark.root
@pytest.mark.parametrize("theirs", ["pgctl.yaml", "kubeconfig", "plugin"])
def test_a_plugin_runs_as_the_user_who_can_choose_it(place, theirs):
    def owner(name):
        return USER if name == theirs else None

    plugin = {"apiVersion": "client.authentication.k8s.io/v1", "command": str(place / "plugin")}
    kubeconfig = {
        "current-context": "c",
        "contexts": [{"name": "c", "context": {"cluster": "k", "user": "u"}}],
        "clusters": [{"name": "k", "cluster": {"server": "http://127.0.0.1:9"}}],
        "users": [{"name": "u", "user": {"exec": plugin}}],
    }
    reporter(place / "plugin", place, owner("plugin"))
    write(place / "kubeconfig", json.dumps(kubeconfig), owner("kubeconfig"))
    text = f"scope: prod\nkubernetes: {{labels: {{a: b}}, kubeconfig: {place}/kubeconfig}}"
    config = write(place / "pgctl.yaml", text, owner("pgctl.yaml"))
    done = pgctl(config, "list", env={**os.environ, "SECRET": "of root"})
    assert "did not print an ExecCredential" in done.stderr and ran_as(place) == (USER.pw_uid, False)
    _, _, session, *variables = (place / "theirs/ran").read_text().splitlines()
    assert int(session) != os.getsid(0) and "SECRET=of root" not in variables and f"HOME={USER.pw_dir}" in variables


@pytest.mark.root
def test_a_link_of_another_user_does_not_lead_to_roots_files(place):
    (place / "theirs/link").symlink_to(write(place / "private/secret", "scope: secret\n"))
    own = write(place / "pgctl.yaml", f"scope: prod\nsqlite: {{path: {place}/store.db}}")
    for done in (pgctl(place / "theirs/link", "list"), pgctl(own, "edit-config", "--apply", place / "theirs/link")):
        assert done.returncode == 1 and "Permission denied" in done.stderr and "secret" not in done.stderr
    empty = write(place / "private/empty", "")
    (place / "theirs/sample").symlink_to(empty)
    done = python("-m", "pgctl.agent.main", "--generate-sample-config", place / "theirs/sample")
    assert f"Root runs this as {USER.pw_name}" in done.stderr and empty.read_text() == ""


@pytest.mark.root
@pytest.mark.parametrize("theirs", ["pgctl.yaml", "link"])
def test_a_password_file_does_not_lead_to_roots_files(place, theirs):
    secret = write(place / "private/secret", "of root\n")
    (place / "theirs/link").symlink_to(secret)
    named = place / "theirs/link" if theirs == "link" else secret
    text = f"{AGENT}sqlite: {{path: {place}/store.db}}\nctl: {{authentication: {{username: a, password_file: {named}}}}}"
    config = write(place / "pgctl.yaml", text, USER if theirs == "pgctl.yaml" else None)
    for done in (pgctl(config, "list"), python("-m", "pgctl.agent.main", "--validate-config", config)):
        assert done.returncode == 1 and f"{named}: Permission denied" in " ".join(done.stderr.split())


@pytest.mark.root
def test_files_of_several_users_are_refused(place):
    done = pgctl(write(place / "theirs/pgctl.yaml", "scope: prod\n", OTHER), "list")
    assert done.returncode == 1 and "daemon can change" in done.stderr and "nobody can change" in done.stderr
    done = pgctl(write(place / "pgctl.yaml", "scope: prod\n", mode=0o666), "list")
    assert done.returncode == 1 and "every user can change" in done.stderr


@pytest.mark.root
@pytest.mark.parametrize("theirs", ["pgctl.yaml", "postgres"])
def test_validation_runs_the_servers_binary_as_the_user_who_can_choose_it(place, theirs):
    reporter(place / "postgres", place, USER if theirs == "postgres" else None)
    text = f"""{AGENT}sqlite: {{path: {place}/store.db}}
postgresql: {{listen: '127.0.0.1:5432', data_dir: {place}/data, bin_dir: {place}, parameters: {{work_mem: 8MB}}}}"""
    config = write(place / "pgctl.yaml", text, USER if theirs == "pgctl.yaml" else None)
    done = python("-m", "pgctl.agent.main", "--validate-config", "-i", config)
    assert (place / "theirs/ran").exists(), done.stderr
    assert ran_as(place) == (USER.pw_uid, False)


@pytest.mark.root
def test_validation_as_another_user_still_asks_the_server(place, newest_bindir):
    text = f"""{AGENT}sqlite: {{path: {place}/store.db}}
postgresql: {{listen: '127.0.0.1:5432', data_dir: {place}/data, bin_dir: {newest_bindir}, parameters: {{work_mem: x}}}}"""
    done = python("-m", "pgctl.agent.main", "--validate-config", "-i", write(place / "pgctl.yaml", text, USER))
    assert "PostgreSQL cannot take" in done.stderr and "work_mem" in done.stderr, done.stderr


@pytest.mark.root
def test_a_checkout_that_only_root_can_reach_uses_the_sqlite_file_of_another_user(place):
    """As after `make demo` below /root: the modules of the DCS are imported after root has become that user."""
    shutil.copytree(Path(privileges.__file__).parents[1], place / "private/checkout/pgctl")
    config = write(place / "private/pgctl.yaml", f"scope: prod\nsqlite: {{path: {place}/theirs/store.db}}")
    write(place / "theirs/store.db", "", mode=0o600)
    done = pgctl(config, "list", cwd=place / "private/checkout")
    assert done.returncode == 4 and "store.db" in done.stderr, done.stderr
    (place / "theirs/store.db").unlink()
    assert 'there is no cluster "prod"' in pgctl(config, "list", cwd=place / "private/checkout").stderr


@pytest.mark.root
def test_setup_is_root_only_for_the_steps_that_need_it(place):
    (place / "theirs/way").symlink_to(place / "private")
    code = f"""
from pgctl.config import privileges
from pgctl.config import layout
from pgctl.setup.system import host, steps
privileges.enable_protection()
privileges.act_as("nobody", "{place}/etc", keep_root=True)
def uid(name, root):
    return steps.Command(("sh", "-c", f"id -u >>{place}/etc/{{name}}"), root)
worker = host.Worker(layout.Layout("{place}/etc", owner="nobody"))
worker.run([steps.File(f"{place}/etc/{{name}}", "") for name in ("before", "root", "after")])
worker.run([uid("before", False), uid("root", True), uid("after", False)])
worker.run([steps.File("{place}/theirs/way/start.conf", "")])
"""
    done = python("-c", code)
    found = {path.name: (int(path.read_text()), path.stat().st_uid) for path in (place / "etc").iterdir()}
    assert found == {"before": (USER.pw_uid,) * 2, "root": (0, USER.pw_uid), "after": (USER.pw_uid,) * 2}
    assert "Permission denied" in done.stderr and not any((place / "private").iterdir())


@pytest.mark.root
def test_libpq_keeps_roots_login_in_this_process_alone(place):
    write(place / "private/.pgpass", "*:*:*:report:secret\n", mode=0o600)
    code = f"""
import os, subprocess
from pgctl.config import privileges
privileges.enable_protection()
privileges.keep_login()
privileges.act_for("{place}/theirs")
print(os.getresuid(), os.environ["PGUSER"], open(os.environ["PGPASSFILE"]).read().strip(), flush=True)
subprocess.run(["cat", os.environ["PGPASSFILE"].replace("self", str(os.getpid()))])
"""
    done = python("-c", code, env={"HOME": f"{place}/private", "PATH": os.defpath})
    assert done.stdout == f"{(USER.pw_uid,) * 3} root *:*:*:report:secret\n" and "Permission denied" in done.stderr


@pytest.mark.root
def test_another_users_demo_cannot_have_a_process_of_root_stopped(place):
    with subprocess.Popen(["sleep", "60"]) as ours, write(place / "theirs/demo.lock", str(ours.pid), USER).open() as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX)
            done = python("-m", "pgctl.cli.main", "demo", "stop", "--dir", place / "theirs")
        finally:
            ours.kill()
    assert done.returncode == 1 and "not permitted" in done.stderr and ours.returncode == -signal.SIGKILL
