# The leader lock and the cluster's documents on ConfigMaps: the default. Apply it with cluster.yaml, or one of endpoints.yaml and
# leases.yaml in its place, never two of them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: prod-store
data:
  PGCTL_KUBERNETES_USE_ENDPOINTS: "false"
---
# The least rights that work. Nothing is ever deleted: a key that goes is an annotation taken away.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: pgctl
rules:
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
---
# Where to write: the pod that is labelled as the leader.
apiVersion: v1
kind: Service
metadata:
  name: prod
spec:
  selector: {application: pgctl, cluster-name: prod, role: primary}
  ports: [{port: 5432}]
