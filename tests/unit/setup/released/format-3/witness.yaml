# A witness of the cluster: this host has a vote in etcd, and no data.
scope: prod
name: db3

ctl:  # how the command line calls members
  cacert: /etc/pgctl/ca.crt
  verify: full
  # authentication: {username: reader, password: ...}  # from `restapi` on another host, for `pgctl doctor` and `explain`

etcd3:
  hosts: [192.0.2.1:2379]
  protocol: https
  cacert: /etc/pgctl/ca.crt
  cert: /etc/pgctl/host.crt
  key: /etc/pgctl/host.key
