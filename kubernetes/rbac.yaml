# The rights of cluster.yaml and configmaps.yaml by themselves, for manifests of your own.
# With use_endpoints put `endpoints` where `configmaps` stands, and add the rule at the end.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: pgctl
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: pgctl
rules:
  # The cluster's keys. Nothing is ever deleted: a key that goes is an annotation taken away.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create, get, list, patch, watch]
  # Members: each writes its document and its labels on its own pod, and reads all of them.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, patch, watch]
  # Optional: the leader forgets members that were scaled away, and `pgctl dsn` names the Services.
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get]
  - apiGroups: [""]
    resources: [services]
    verbs: [list]
  # With use_endpoints: the Service that keeps the control plane from removing <scope>-config. Where you make it yourself,
  # headless and of that name, this is not needed.
  # - apiGroups: [""]
  #   resources: [services]
  #   verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: pgctl
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: pgctl
subjects:
  - kind: ServiceAccount
    name: pgctl
