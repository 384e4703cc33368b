"""Finds the API server and the credentials, from a pod's service account or from a kubeconfig. Only reads files.

In a pod, the files with the token and the CA change at run time, so `read_access` is called repeatedly. Elsewhere the user's
kubeconfig is used, with the context that `kubernetes.context` names. Its login plugin is only read here; the client runs it.
"""

import base64
import os
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from pgctl.dcs.kubernetes import exec_plugin, kubeconfig
from pgctl.dcs.kubernetes.exec_plugin import ExecPlugin, PluginCredential
from pgctl.dcs.kubernetes.kubeconfig import Entry, Section
from pgctl.model.values import addresses
from pgctl.primitives.errors import ConfigError
from pgctl.primitives.net import Tls, basic_auth_header

SERVICE_ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"
_PLUGIN_EXTENSION = "client.authentication.k8s.io/exec"
"""The name of the entry in a cluster's `extensions` that is passed to a login plugin as its configuration."""


@dataclass(frozen=True, slots=True)
class KubernetesAccess:
    """Where the API server is and how to log in. `headers` carry the credentials, which a `plugin` may supply."""

    server: str
    namespace: str
    tls: Tls | None
    headers: Mapping[str, str] = field(default_factory=dict, repr=False)
    plugin: ExecPlugin | None = None


def read_access(options: Section, *, service_account: str = SERVICE_ACCOUNT) -> KubernetesAccess:
    """Reads the current server address and credentials. Raises ConfigError."""
    host = str(options.get("service_host") or "")
    token_file = os.path.join(service_account, "token")
    if host and not options.get("context") and os.path.exists(token_file):  # in a pod, unless a context is configured
        return _read_service_account(options, host, token_file)
    return _read_kubeconfig(options)


def with_credential(access: KubernetesAccess, credential: PluginCredential) -> KubernetesAccess:
    """Returns `access` with the token or the client certificate that a plugin has printed."""
    tls = access.tls
    if credential.certificate and tls:
        tls = replace(tls, cert_text=credential.certificate)
    headers = {"authorization": f"Bearer {credential.token}"} if credential.token else {}
    return replace(access, headers=headers, tls=tls)


def _read_service_account(options: Section, host: str, token_file: str) -> KubernetesAccess:
    return KubernetesAccess(
        server=f"https://{addresses.join(host, str(options.get('service_port') or 443))}",
        namespace=str(options.get("namespace") or "default"),
        tls=Tls(cacert=str(options.get("cacert") or os.path.join(os.path.dirname(token_file), "ca.crt"))),
        headers={"authorization": f"Bearer {kubeconfig.text_of(token_file).strip()}"},
    )


def _read_kubeconfig(options: Section) -> KubernetesAccess:
    paths = str(options.get("kubeconfig") or "~/.kube/config").split(":")
    files = [os.path.expanduser(path) for path in paths if path]
    context, cluster, user = kubeconfig.read(files, str(options.get("context") or ""))
    server = str(cluster.fields.get("server") or "").rstrip("/")
    if not server.startswith(("http://", "https://")):
        raise ConfigError(f"the cluster of the context in {cluster.path} has no server with http:// or https://")
    tls = _read_tls(cluster, user, str(options.get("cacert") or "")) if server.startswith("https:") else None
    headers = _read_login_headers(user)
    has_static_credentials = bool(headers) or (tls is not None and bool(tls.cert_text))
    if not has_static_credentials and user.fields.get("auth-provider"):
        raise ConfigError(
            f"the user of the context in {user.path} has an auth-provider, which is not supported",
            hint="Give it a token, a client certificate, or the program (exec) that your cloud has for it.",
        )
    return KubernetesAccess(
        server=server,
        namespace=str(options.get("namespace") or context.fields.get("namespace") or "default"),
        tls=tls,
        headers=headers,
        plugin=None if has_static_credentials else exec_plugin.read_plugin(user, _cluster_info_for_plugin(cluster)),
    )


def _read_login_headers(user: Entry) -> Mapping[str, str]:
    """Returns the header with the user's token, or else with the user's name and password, if there are any."""
    token_file = user.file("tokenFile")
    fields = user.fields
    if token_file or fields.get("token"):
        token = kubeconfig.text_of(token_file).strip() if token_file else fields["token"]
        return {"authorization": f"Bearer {token}"}
    return basic_auth_header(str(fields.get("username") or ""), str(fields.get("password") or ""))


def _read_tls(cluster: Entry, user: Entry, cacert: str) -> Tls:
    """Returns the TLS settings of a kubeconfig. The file `cacert`, if given, replaces the kubeconfig's CA."""
    cert = _read_pem(user, "client-certificate")
    key = _read_pem(user, "client-key")
    return Tls(
        cacert=cacert,
        verify=not cluster.fields.get("insecure-skip-tls-verify"),
        cacert_text="" if cacert else _read_pem(cluster, "certificate-authority"),
        cert_text=f"{cert}\n{key}" if cert else "",
    )


def _read_pem(entry: Entry, name: str) -> str:
    """Reads PEM text from the field `<name>-data`, or else from the file in the field `<name>`. Raises ConfigError."""
    base64_text = entry.fields.get(f"{name}-data")
    file = entry.file(name)
    try:
        if base64_text:
            return base64.b64decode(str(base64_text)).decode()
        return kubeconfig.text_of(file) if file else ""
    except ValueError as error:
        raise ConfigError(f"{name}-data in {entry.path} is not base64") from error


def _cluster_info_for_plugin(cluster: Entry) -> Mapping[str, object]:
    """Returns the cluster as it is passed to a plugin: with its CA inline, and with the plugin's extension."""
    names = ("server", "tls-server-name", "insecure-skip-tls-verify", "proxy-url")
    info = {name: cluster.fields[name] for name in names if cluster.fields.get(name)}
    if ca_pem := _read_pem(cluster, "certificate-authority"):
        info["certificate-authority-data"] = base64.b64encode(ca_pem.encode()).decode()
    for extension in cluster.fields.get("extensions") or ():
        if extension.get("name") == _PLUGIN_EXTENSION:
            info["config"] = extension.get("extension")
    return info
