# One host of the cluster prod. The others have the same file, but for `name` and the two `connect_address`.
# After a change: pgctl reload. All keys there are: pgctl-agent --generate-sample-config
scope: prod
name: db1

restapi:
  listen: "*:8008"
  connect_address: 192.0.2.1:8008
  authentication: {username: pgctl, password: secret}  # may change everything
  reader: {username: reader, password: secret}  # may look: for monitoring
  certfile: /etc/pgctl/host.crt
  keyfile: /etc/pgctl/host.key
  cafile: /etc/pgctl/ca.crt

ctl:  # how members, and the command line, call each other
  cacert: /etc/pgctl/ca.crt
  verify: full

etcd3:  # it runs on these hosts: /etc/pgctl/etcd.conf
  hosts: [192.0.2.1:2379]
  protocol: https
  cacert: /etc/pgctl/ca.crt
  cert: /etc/pgctl/host.crt
  key: /etc/pgctl/host.key

postgresql:
  listen: "*:5432"
  connect_address: 192.0.2.1:5432
  data_dir: /var/lib/postgresql/data
  bin_dir: /usr/lib/postgresql/15/bin
  authentication:
    superuser: {username: postgres, password: secret}
    replication: {username: replicator, password: secret}

bootstrap:  # what the cluster began with. Its settings today: pgctl show-config, pgctl edit-config
  dcs:
    ttl: 10
    loop_wait: 4
    retry_timeout: 3
    failsafe_mode: true
    postgresql:
      use_pg_rewind: true
      parameters:
        ssl: on
        ssl_cert_file: /etc/pgctl/host.crt
        ssl_key_file: /etc/pgctl/host.key
        ssl_ca_file: /etc/pgctl/ca.crt
      pg_hba:
        - local all all peer
        - host all all 127.0.0.1/32 scram-sha-256
        - host all all ::1/128 scram-sha-256
        - hostssl replication replicator all scram-sha-256
        - hostssl all postgres all scram-sha-256
        - host all all samenet scram-sha-256
  initdb: [encoding: UTF8, data-checksums]
