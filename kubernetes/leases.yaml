# The leader lock on a Lease, the cluster's documents on ConfigMaps: clients reach a new leader the moment it leads, without
# Endpoints. Apply it with cluster.yaml in place of configmaps.yaml. Not for clusters with members that run Patroni.
apiVersion: v1
kind: ConfigMap
metadata:
  name: prod-store
data:
  PGCTL_KUBERNETES_USE_LEASES: "true"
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
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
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
  # By these the Service below finds the leader.
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [create, list, patch]
---
# Where to write. It must have no selector, for the leader itself says where it is; and the name of the cluster's scope.
apiVersion: v1
kind: Service
metadata:
  name: prod
spec:
  ports: [{port: 5432}]
