"""How a kubeconfig lets us in: several files as one, and the program that it names for logging in."""

import json
from pathlib import Path

import pytest

from pgctl.dcs.kubernetes import credentials, exec_plugin
from pgctl.dcs.kubernetes.exec_plugin import ExecPlugin
from pgctl.primitives.errors import ConfigError, StoreUnreachable
from pgctl.primitives.units import Seconds

V1 = "client.authentication.k8s.io/v1"
SOON = Seconds(10)


def write(path: Path, **document: object) -> str:
    path.parent.mkdir(exist_ok=True)
    path.write_text(json.dumps(document), encoding="utf-8")
    return str(path)


def named(kind: str, **entries: object) -> list[dict[str, object]]:
    return [{"name": name, kind: fields} for name, fields in entries.items()]


# --- several files ---


def test_of_several_files_the_first_value_counts_and_names_come_from_all(tmp_path: Path) -> None:
    """A user is taken as a whole from the first file that has one of that name, as kubectl does."""
    (tmp_path / "b").mkdir()
    (tmp_path / "b" / "secret").write_text("of b", encoding="utf-8")
    contexts = named("context", one={"cluster": "c", "user": "u"}, two={"cluster": "d", "user": "v", "namespace": "ns"})
    first = write(tmp_path / "a" / "config", contexts=contexts, users=named("user", u={"token": "of a"}))
    second = write(
        tmp_path / "b" / "config",
        **{"current-context": "two"},
        users=named("user", u={"token": "of b", "username": "x"}, v={"tokenFile": "secret"}),
        clusters=named("cluster", c={"server": "http://c"}, d={"server": "http://d"}),
        contexts=named("context", one={"cluster": "nowhere"}),
    )
    third = write(tmp_path / "c" / "config", **{"current-context": "one"})
    options = {"kubeconfig": f"{first}::{tmp_path / 'missing'}:{second}:{third}"}
    found = credentials.read_access(options)
    assert (found.server, found.namespace, found.headers["authorization"]) == ("http://d", "ns", "Bearer of b")
    one = credentials.read_access({**options, "context": "one"})
    assert (one.server, one.headers["authorization"]) == ("http://c", "Bearer of a")
    with pytest.raises(ConfigError, match=f'no context "three" in {first} or {second} or'):
        credentials.read_access({**options, "context": "three"})


def test_a_kubeconfig_without_a_context_says_so(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="names no current context"):
        credentials.read_access({"kubeconfig": write(tmp_path / "config", users=None)})


def test_a_kubeconfig_as_windows_saves_it(tmp_path: Path) -> None:
    path = tmp_path / "config"
    text = "current-context: a\ncontexts: [{name: a, context: {cluster: c}}]\nclusters: [{name: c, cluster: {server: 'http://c'}}]\n"
    path.write_bytes(text.replace("\n", "\r\n").encode("utf-16"))
    assert credentials.read_access({"kubeconfig": str(path)}).server == "http://c"


# --- the program that logs in ---


def program(directory: Path, script: str) -> str:
    path = directory / "log-in"
    path.write_text(f"#!/bin/sh\n{script}\n", encoding="utf-8")
    path.chmod(0o755)
    return "./log-in"


def plugin(directory: Path, script: str = "", **section: object) -> ExecPlugin:
    """Of a kubeconfig in that directory."""
    command = {"command": program(directory, script), "apiVersion": V1, "interactiveMode": "IfAvailable"}
    extension = {"name": "client.authentication.k8s.io/exec", "extension": {"audience": "x"}}
    path = write(
        directory / "config",
        **{"current-context": "one"},
        contexts=named("context", one={"cluster": "c", "user": "u"}),
        clusters=named("cluster", c={"server": "https://h", "extensions": [extension]}),
        users=named("user", u={"exec": {**command, **section}}),
    )
    found = credentials.read_access({"kubeconfig": path}).plugin
    assert found is not None
    return found


def printed(**status: object) -> str:
    return f"echo '{json.dumps({'kind': 'ExecCredential', 'apiVersion': V1, 'status': status})}'"


def test_a_program_is_told_what_kubectl_tells_it(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PGCTL_SUPERUSER_PASSWORD", "hidden")
    monkeypatch.setenv("HOME", "/home/me")
    script = f'cd {tmp_path}; env > environment; echo "$@" > arguments\n'
    found = plugin(
        tmp_path,
        script + printed(token="t", expirationTimestamp="2026-01-01T00:00:10Z"),
        args=["eks", "get-token"],
        env=[{"name": "AWS_PROFILE", "value": "prod"}],
        provideClusterInfo=True,
    )
    assert exec_plugin.run(found, SOON) == ("t", "", 1767225610.0)
    lines = (tmp_path / "environment").read_text(encoding="utf-8").splitlines()
    environment = dict(line.split("=", 1) for line in lines if "=" in line)
    assert (environment["AWS_PROFILE"], environment["HOME"]) == ("prod", "/home/me")
    assert "PGCTL_SUPERUSER_PASSWORD" not in environment
    assert json.loads(environment["KUBERNETES_EXEC_INFO"]) == {
        "apiVersion": V1,
        "kind": "ExecCredential",
        "spec": {"interactive": False, "cluster": {"server": "https://h", "config": {"audience": "x"}}},
    }
    assert (tmp_path / "arguments").read_text(encoding="utf-8") == "eks get-token\n"
    assert "prod" not in repr(found)


@pytest.mark.parametrize(
    ("script", "section", "message"),
    [
        ("echo nobody knows you >&2; exit 3", {}, r"exited with status 3 \(nobody knows you\)"),
        ("exec sleep 5", {}, "did not end within 0.5 s"),
        ("echo t", {}, "did not print an ExecCredential"),
        (printed(token="t"), {"apiVersion": f"{V1}beta1"}, "did not print an ExecCredential of .*v1beta1"),
        (printed(clientCertificateData="c"), {}, "neither a token nor a certificate with its key"),
        (printed(token="t"), {"interactiveMode": "Always"}, "there is no terminal"),
    ],
)
def test_what_is_wrong_with_a_program_is_said(tmp_path: Path, script: str, section: dict[str, object], message: str) -> None:
    with pytest.raises(StoreUnreachable, match=f"log-in could not log in to Kubernetes: .*{message}"):
        exec_plugin.run(plugin(tmp_path, script, **section), Seconds(0.5 if "sleep" in script else 10))


def test_a_program_that_is_missing_says_how_to_get_it(tmp_path: Path) -> None:
    found = plugin(tmp_path, command="no-such-program", installHint="Install it from here.")
    with pytest.raises(StoreUnreachable, match="no-such-program could not log in to Kubernetes: no such file") as caught:
        exec_plugin.run(found, SOON)
    assert caught.value.hint == "Install it from here."


def test_a_program_of_an_old_version_is_refused_before_it_runs(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="apiVersion=client.authentication.k8s.io/v1alpha1") as caught:
        plugin(tmp_path, apiVersion="client.authentication.k8s.io/v1alpha1")
    assert "newer version" in caught.value.hint
