# A cluster of three, called prod. Put passwords into the Secret (below) first, for members refuse FIXME; configmaps.yaml says
# where its state is kept.
#     kubectl apply -f kubernetes/configmaps.yaml -f kubernetes/cluster.yaml
#     kubectl exec prod-0 -- pgctl -c /etc/pgctl/pgctl.yaml list
apiVersion: v1
kind: Secret
metadata:
  name: prod
stringData:
  superuser: FIXME
  replication: FIXME
  restapi: FIXME
---
apiVersion: v1
kind: ConfigMap
metadata:
  # Not prod-config, prod-leader, prod-sync, prod-failover or prod-events: those names are the cluster's own.
  name: prod-agent
data:
  pgctl.yaml: |
    scope: prod
    # name, the addresses and the passwords come from the environment, below.
    kubernetes:
      labels: {application: pgctl}
    bootstrap:
      dcs:
        postgresql:
          use_pg_rewind: true
      initdb: [{encoding: UTF8}, data-checksums]
    restapi:
      listen: 0.0.0.0:8008
    postgresql:
      listen: 0.0.0.0:5432
      data_dir: /data/pgdata
      pgpass: /tmp/pgpass
      authentication:
        superuser: {username: postgres}
        replication: {username: replicator}
      pg_hba:
        - local all all peer
        - host all all all scram-sha-256
        - host replication replicator all scram-sha-256
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: pgctl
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
---
# Where to read. Pods are labelled by the agents.
apiVersion: v1
kind: Service
metadata:
  name: prod-replica
spec:
  selector: {application: pgctl, cluster-name: prod, role: replica}
  ports: [{name: postgresql, port: 5432}]
---
apiVersion: v1
kind: Service
metadata:
  name: prod-pods
spec:
  clusterIP: None
  selector: {application: pgctl, cluster-name: prod}
  publishNotReadyAddresses: true
  ports: [{name: postgresql, port: 5432}, {name: restapi, port: 8008}]
---
# Nodes are drained one member at a time; a leader that has to go hands over first.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: prod
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {application: pgctl, cluster-name: prod}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: prod
spec:
  replicas: 3
  serviceName: prod-pods
  podManagementPolicy: Parallel
  selector:
    matchLabels: {application: pgctl, cluster-name: prod}
  template:
    metadata:
      labels: {application: pgctl, cluster-name: prod}
    spec:
      serviceAccountName: pgctl
      # Long enough for a checkpoint and a switchover.
      terminationGracePeriodSeconds: 60
      # OnRootMismatch: else each mount makes the data directory writable for the group, and PostgreSQL refuses it.
      securityContext:
        {runAsUser: 999, runAsGroup: 999, fsGroup: 999, fsGroupChangePolicy: OnRootMismatch, runAsNonRoot: true}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {application: pgctl, cluster-name: prod}
      containers:
        - name: pgctl
          image: pgctl  # built from the Dockerfile; name your registry's here
          imagePullPolicy: IfNotPresent  # an image without a tag would always be pulled
          envFrom: [{configMapRef: {name: prod-store}}]
          env:
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            # A member is called like its pod.
            - {name: PGCTL_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: PGCTL_KUBERNETES_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: PGCTL_KUBERNETES_POD_IP, value: $(POD_IP)}
            - {name: PGCTL_POSTGRESQL_CONNECT_ADDRESS, value: "$(POD_IP):5432"}
            - {name: PGCTL_RESTAPI_CONNECT_ADDRESS, value: "$(POD_IP):8008"}
            - {name: PGCTL_RESTAPI_USERNAME, value: pgctl}
            - {name: PGCTL_RESTAPI_PASSWORD, valueFrom: {secretKeyRef: {name: prod, key: restapi}}}
            - {name: PGCTL_SUPERUSER_PASSWORD, valueFrom: {secretKeyRef: {name: prod, key: superuser}}}
            - {name: PGCTL_REPLICATION_PASSWORD, valueFrom: {secretKeyRef: {name: prod, key: replication}}}
          ports: [{name: postgresql, containerPort: 5432}, {name: restapi, containerPort: 8008}]
          # Whether the agent works, and not the server: one that is being restored must not be killed for it.
          livenessProbe:
            httpGet: {path: /liveness, port: restapi}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          readinessProbe:
            httpGet: {path: /readiness, port: restapi}
            periodSeconds: 10
            timeoutSeconds: 5
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: agent, mountPath: /etc/pgctl}
      volumes:
        - name: agent
          configMap: {name: prod-agent}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}
