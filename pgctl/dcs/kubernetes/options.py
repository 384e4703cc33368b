"""Reads the section `kubernetes`, and computes the pod labels by which Services find the primary. Pure.

The labels are Patroni's. In a change of labels, the value None removes a label.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

from pgctl.config.sections import StoreSection
from pgctl.dcs.kubernetes.layout import Layout
from pgctl.model.documents import member_document
from pgctl.model.failover.hazards import Hazard
from pgctl.model.members.member import Member, State
from pgctl.primitives.errors import ConfigError
from pgctl.primitives.units import parse_bool

_BOOTSTRAP_STATES = (
    State.INITIALIZING, State.RUNNING_CUSTOM_BOOTSTRAP, State.STARTING_AFTER_CUSTOM_BOOTSTRAP, State.CREATING_REPLICA
)  # fmt: skip

Labels = Mapping[str, str | None]


class LabelNames(NamedTuple):
    """The options that name labels and their values. A pod has `bootstrap_labels` while its server is being created."""

    role_label: str = "role"
    leader_label_value: str = "primary"
    standby_leader_label_value: str = "primary"
    follower_label_value: str = "replica"
    tmp_role_label: str = ""
    """A second label for the role, with the standard values. Services can select by it while `role_label` is changed."""
    bootstrap_labels: Mapping[str, str] = {}


def pod_labels(names: LabelNames, document: str, *, is_leader: bool) -> Labels:
    """Returns the labels for the pod with this member document. `is_leader` says that it holds the leader lock.

    `role_label` gets the configured value for the role. `tmp_role_label`, if it is set, gets the standard value.
    """
    member = member_document.read_member("", document)  # its name does not matter here
    standard_value, configured_value = _role_label_values(names, member, is_leader=is_leader)
    is_bootstrapping = member.state in _BOOTSTRAP_STATES
    labels = {name: value if is_bootstrapping else None for name, value in names.bootstrap_labels.items()}
    if names.tmp_role_label:
        labels[names.tmp_role_label] = standard_value
    return {**labels, names.role_label: configured_value}


def _role_label_values(names: LabelNames, member: Member, *, is_leader: bool) -> tuple[str | None, str | None]:
    """Returns the standard and the configured label value for the member's role.

    Both are None, so that no Service selects the pod, if a member without the leader lock does not run, is drained, is a
    primary, or would give other answers than the leader.
    """
    role = member.role
    if is_leader:
        return "primary", (names.standby_leader_label_value if role == "standby_leader" else names.leader_label_value)
    answers_differ = member.hazard in (Hazard.COLLATION, Hazard.PARAMETERS)
    if member.state != "running" or not role or role == "primary" or member.drained or answers_differ:
        return None, None
    return role, (names.follower_label_value if role == "replica" else role)


def leader_label_removal(names: LabelNames, labels: Mapping[str, str]) -> Labels:
    """Returns the change that removes a leader's labels from a pod that has `labels`. It is empty if there are none."""
    # A value that replicas have too does not mark a leader.
    leader_values = {names.leader_label_value, names.standby_leader_label_value} - {names.follower_label_value}
    leader_values_by_label = {names.role_label: leader_values, names.tmp_role_label: {"primary"}}
    return {name: None for name, value in labels.items() if value in leader_values_by_label.get(name, ())}


def needs_relabeling(labels: Mapping[str, str], desired_labels: Labels) -> bool:
    return any(labels.get(name) != value for name, value in desired_labels.items())


_DEFAULT_PORT = 5432


class KubernetesOptions(NamedTuple):
    """The parsed section. `ports` are those of the leader's Endpoints. Without `pod_ip` the address is read from the pod."""

    layout: Layout
    label_names: LabelNames
    ports: tuple[Mapping[str, object], ...]
    pod_ip: str = ""


def read_options(section: StoreSection) -> KubernetesOptions:
    """Parses the section `kubernetes`. Raises ConfigError."""
    options = section.options
    use_endpoints = _read_flag(options, "use_endpoints")
    use_leases = _read_flag(options, "use_leases")
    labels = _read_labels(options, "labels")
    if use_endpoints and use_leases:
        raise ConfigError("kubernetes.use_endpoints and kubernetes.use_leases are both true", hint="Set only one of them.")
    if not labels:
        raise ConfigError("kubernetes.labels is missing", hint="Name the labels that the cluster's pods have.")
    scope_label = str(options.get("scope_label") or "cluster-name")
    layout = Layout(scope=section.scope, endpoints=use_endpoints, labels=labels, scope_label=scope_label, leases=use_leases)
    configured_names: dict[str, Any] = {name: str(options[name]) for name in LabelNames._fields if options.get(name)}
    names = LabelNames(**{**configured_names, "bootstrap_labels": _read_labels(options, "bootstrap_labels")})
    return KubernetesOptions(layout, names, _read_ports(options.get("ports")), str(options.get("pod_ip") or ""))


def _read_flag(options: Mapping[str, object], name: str) -> bool:
    value = parse_bool(options.get(name) or False)
    if value is None:
        raise ConfigError(f"kubernetes.{name} is neither true nor false")
    return value


def _read_labels(options: Mapping[str, object], name: str) -> Mapping[str, str]:
    value = options.get(name) or {}
    if not isinstance(value, Mapping):
        raise ConfigError(f"kubernetes.{name} is not a mapping of labels to values")
    return {str(label): str(text) for label, text in value.items()}


def _read_ports(value: object) -> tuple[Mapping[str, object], ...]:
    """Returns the ports as Endpoints have them; PostgreSQL's own by default."""
    if not value:
        return ({"port": _DEFAULT_PORT},)
    entries = value if isinstance(value, list) else [value]
    rows = [entry for entry in entries if isinstance(entry, dict)]
    if not rows or not all(str(row.get("port", "")).isdigit() for row in rows):
        raise ConfigError(
            "kubernetes.ports is not a list of ports",
            hint="Write it like [{name: postgresql, port: 5432}], with the names that the Service has.",
        )
    return tuple({**row, "port": int(row["port"])} for row in rows)
