# written by pgctl demo
scope: demo
etcd3:
  host: 127.0.0.1:15005
ctl:
  authentication:
    username: pgctl
    password: a
# of the demo in /home/alice/demo
