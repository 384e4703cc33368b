# The leader lock and the cluster's documents on Endpoints: clients reach a new leader the moment it leads. Apply it with
# cluster.yaml in place of configmaps.yaml. Kubernetes 1.33 and later call Endpoints deprecated; leases.yaml does without.
apiVersion: v1
kind: ConfigMap
metadata:
  name: prod-store
data:
  PGCTL_KUBERNETES_USE_ENDPOINTS: "true"
---
# The least rights that work. Nothing is ever deleted: a key that goes is an annotation taken away.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: pgctl
rules:
  - apiGroups: [""]
    resources: [endpoints]
    verbs: [create, get, list, patch, watch]
  # OpenShift wants this right for writing addresses of pods.
  # - apiGroups: [""]
  #   resources: [endpoints/restricted]
  #   verbs: [create]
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
  # The leader makes a Service for each of the cluster's Endpoints, or Kubernetes would remove them.
  - apiGroups: [""]
    resources: [services]
    verbs: [create]
---
# Where to write. It must have no selector, for the leader itself says where it is; and the name of the cluster's scope.
apiVersion: v1
kind: Service
metadata:
  name: prod
  labels: {application: pgctl, cluster-name: prod}
spec:
  ports: [{port: 5432}]
