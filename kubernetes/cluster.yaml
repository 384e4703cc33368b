# A cluster of three, called prod. configmaps.yaml says where its state is kept.
#     kubernetes/secrets.sh
#     kubectl apply -f kubernetes/configmaps.yaml -f kubernetes/cluster.yaml
#     kubectl exec prod-0 -- pgctl status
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
    restapi:
      listen: 0.0.0.0:8008
      certfile: /etc/pgctl-tls/tls.crt
      keyfile: /etc/pgctl-tls/tls.key
    ctl:
      cacert: /etc/pgctl-tls/ca.crt
      verify: ca  # no certificate can name the address of a pod
    postgresql:
      listen: 0.0.0.0:5432
      data_dir: /data/pgdata
      pgpass: /tmp/pgpass
      authentication:  # the certificate tells other servers that this pod is a member
        superuser: {username: postgres, sslcert: /etc/pgctl-tls/tls.crt, sslkey: /etc/pgctl-tls/tls.key}
        replication: {username: replicator, sslcert: /etc/pgctl-tls/tls.crt, sslkey: /etc/pgctl-tls/tls.key}
    bootstrap:  # what the cluster begins with. Its settings today: pgctl show-config, pgctl edit-config
      initdb: [{encoding: UTF8}, data-checksums]
      # method: from_backup  # in place of initdb, with the Secret prod-backup
      # from_backup:
      #   keep_existing_recovery_conf: true
      #   command: >-
      #     pgctl backup bootstrap s3://bucket/prod --region us-east-1 --key-id KEY
      #     --secret-file /etc/pgctl-backup/secret --passphrase-file /etc/pgctl-backup/passphrase
      dcs:
        ttl: 9
        loop_wait: 3
        retry_timeout: 3
        failsafe_mode: true
        synchronous_mode: true
        failover_on_crash: true
        postgresql:
          use_pg_rewind: true
          parameters:
            archive_mode: "on"  # so that `pgctl backup enable` needs no restart
            archive_command: /bin/true
            ssl: "on"
            ssl_cert_file: /etc/pgctl-tls/tls.crt
            ssl_key_file: /etc/pgctl-tls/tls.key
            ssl_ca_file: /etc/pgctl-tls/ca.crt
          pg_hba:
            - local all all peer
            - host all all 127.0.0.1/32 scram-sha-256
            - host all all ::1/128 scram-sha-256
            - hostssl all,replication postgres,replicator all scram-sha-256 clientcert=verify-ca
            - host all,replication postgres,replicator all reject
            - hostssl sameuser all all scram-sha-256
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
      # The longest that an agent takes to end, with a switchover and a checkpoint. Usually it takes a second or two.
      terminationGracePeriodSeconds: 180
      # OnRootMismatch: else each mount makes the data directory writable for the group, and PostgreSQL refuses it.
      securityContext:
        runAsUser: 999
        runAsGroup: 999
        runAsNonRoot: true
        fsGroup: 999
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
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
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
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
            httpGet: {path: /liveness, port: restapi, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          readinessProbe:
            httpGet: {path: /readiness, port: restapi, scheme: HTTPS}
            periodSeconds: 2
            timeoutSeconds: 5
          resources:
            requests: {cpu: 100m, memory: 256Mi}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: agent, mountPath: /etc/pgctl}
            - {name: tls, mountPath: /etc/pgctl-tls}
            - {name: backup, mountPath: /etc/pgctl-backup}
            - {name: tmp, mountPath: /tmp}
            - {name: sockets, mountPath: /run/postgresql}
            - {name: shm, mountPath: /dev/shm}
      volumes:
        - {name: agent, configMap: {name: prod-agent}}
        # 288 is 0440: PostgreSQL refuses a key that others may read.
        - {name: tls, secret: {secretName: prod-tls, defaultMode: 288}}
        - {name: backup, secret: {secretName: prod-backup, defaultMode: 288, optional: true}}
        - {name: tmp, emptyDir: {}}
        - {name: sockets, emptyDir: {}}
        # Parallel queries fail with a container's own 64 MB. Only what is used counts as the pod's memory.
        - {name: shm, emptyDir: {medium: Memory, sizeLimit: 1Gi}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}
