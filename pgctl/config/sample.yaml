# The configuration of one pgctl member. Keys that are commented out may be set as well.
# Instead of etcd3 the distributed configuration store (DCS) may be one of: consul, etcd, kubernetes, sqlite, zookeeper.
# All members have the same file, but for `name` and their own addresses: passwords are the same everywhere.

scope: prod  # name of the cluster
# namespace:  # first part of the keys' path in the DCS
name: node1  # name of this member, unique in the cluster
# site:  # rack, room or availability zone of this host

# log:
  # type:  # plain or json
  # level:  # DEBUG, INFO, WARNING, ERROR or CRITICAL
  # traceback_level:  # level from which tracebacks are shown: ERROR or DEBUG
  # format:  # format of a line; for json a list of field names
  # dateformat:  # format of times, as strftime has it
  # static_fields:  # fields added to each json record
  # dir:  # directory for the file pgctl.log; without it, standard error
  # mode:  # mode of the log file, octal
  # file_num:  # old log files to keep
  # file_size:  # size of a log file in bytes before it is rotated
  # loggers:  # levels of single loggers
  # deduplicate_heartbeat_logs:  # leave out a line that repeats the last

restapi:
  listen: 192.0.2.1:8008  # host:port to listen on
  connect_address: 192.0.2.1:8008  # host:port where other members reach it
  # certfile:  # server certificate: switches to https
  # keyfile:  # its key
  # keyfile_password:  # password of the key
  # cafile:  # CAs of client certificates
  # ciphers:  # OpenSSL cipher string
  # verify_client:  # none, optional or required
  # allowlist:  # hosts and networks that may change something; all unless said otherwise
  # allowlist_include_members:  # members may as well
  # http_extra_headers:  # headers added to each answer
  # https_extra_headers:  # headers added to each answer over TLS
  # request_queue_size:  # length of the listener's backlog
  # server_tokens:  # how much the Server header shows: Original, Minimal or ProductOnly
  authentication:
    username: pgctl  # who may change anything; the same on all
    password: FIXME  # its password; the same on all
    # previous_password:  # the last one, which counts too while it stands here
  # operator:
    # username:  # who may send requests, such as a switchover, and not change settings
    # password:  # its password
    # previous_password:  # the last one, which counts too while it stands here
  reader:
    username: reader  # who may read; without it every host may
    password: FIXME  # its password
    # previous_password:  # the last one, which counts too while it stands here

# ctl:
  # insecure:  # do not verify certificates
  # cacert:  # CAs of members' certificates; for commands restapi.cafile otherwise
  # verify:  # ca: who signed members' certificates; full: their host names too, among members as well
  # certfile:  # client certificate
  # keyfile:  # its key
  # keyfile_password:  # password of the key
  # authentication:
    # username:  # user for members' APIs; restapi's otherwise
    # password:  # its password
    # previous_password:  # the last one, which counts too while it stands here

etcd3:
  # host:
  # port:
  # url:
  # proxy:
  # srv:
  # srv_suffix:
  # discovery_srv:
  # srv_domain:
  # protocol:
  # username:
  # cacert:
  # cert:
  # key:
  hosts: ["192.0.2.10:2379"]
  # use_proxies:
  # password:

postgresql:
  listen: 192.0.2.1:5432  # addresses and port the server listens on: addr[,addr...]:port
  connect_address: 192.0.2.1:5432  # host:port where other members reach this server
  # proxy_address:  # host:port of a connection pool or proxy in front of this server
  data_dir: "/var/lib/postgresql/data"  # the data directory
  # config_dir:  # where postgresql.conf lives; else where the server has it
  # config_base_name:  # name of the main configuration file without .conf
  # bin_dir:  # directory of PostgreSQL's binaries; the search path unless said otherwise
  # database:  # the database that the agent connects to
  # pgpass:  # the password file that the agent writes for PostgreSQL's binaries
  # krbsrvname:  # Kerberos service name
  # use_unix_socket:  # connect to the local server through its socket
  # use_unix_socket_repl:  # the same for replication connections
  # custom_conf:  # a file to include instead of the base configuration
  # parameters:  # server parameters
  # parameters_primary:  # server parameters of a primary
  # parameters_replica:  # server parameters of a replica
  # parameters_standby_leader:  # server parameters of a standby_leader
  # pg_hba:  # lines of pg_hba.conf
  # pg_hba_primary:  # lines of pg_hba.conf on a primary
  # pg_hba_replica:  # lines of pg_hba.conf on a replica
  # pg_hba_standby_leader:  # lines of pg_hba.conf on a standby_leader
  # pg_ident:  # lines of pg_ident.conf
  # pg_ident_primary:  # lines of pg_ident.conf on a primary
  # pg_ident_replica:  # lines of pg_ident.conf on a replica
  # pg_ident_standby_leader:  # lines of pg_ident.conf on a standby_leader
  # recovery_conf:  # recovery settings of standbys
  # pg_ctl_timeout:  # seconds to wait for the server to start
  # use_pg_rewind:  # rewind a diverged server instead of cloning it again
  # rewind:  # options for pg_rewind
  # remove_data_directory_on_rewind_failure:  # clone again when the rewind of diverged data fails; on unless `false`
  # remove_data_directory_on_diverged_timelines:  # clone again when data has diverged and cannot be rewound; on unless `false`
  # create_replica_methods:  # how to clone, the first that works
  # basebackup:  # options for pg_basebackup
  # backup_directory:  # where results of pg_basebackup lie, each in a directory of its own
  # callbacks:  # commands to run when the server's state or role changes
  # pre_promote:  # a command that must succeed before a promotion
  # before_stop:  # a command to run before the server is stopped
  # poolers:  # PgBouncers, host:port/database, whose clients wait while the primary moves
  # bin_name:  # other names of these binaries
    # pg_ctl:
    # initdb:
    # pg_controldata:
    # pg_basebackup:
    # postgres:
    # pg_isready:
    # pg_rewind:
  authentication:  # each role may have previous_password, too, which counts while it stands there, and what libpq takes: sslmode,
    # sslcert, sslkey, sslpassword, sslrootcert, sslcrl, sslcrldir, gssencmode, channel_binding, sslnegotiation
    superuser:  # by which the agent logs in to its own server
      username: postgres
      password: FIXME
    replication:  # by which standbys stream
      username: replicator
      password: FIXME
    # rewind:  # by which pg_rewind reads from the new primary; that of the superuser unless said otherwise
      # username:
      # password:
    # pooler:  # by which PgBouncer is paused; that of the superuser unless said otherwise
      # username:
      # password:

# watchdog:
  # mode:  # automatic, off or required
  # device:  # the watchdog's device
  # driver:  # the watchdog's driver
  # safety_margin:  # seconds between the watchdog's time-out and the lease's end

# pgctl:
  # run_dir:  # directory for the fence's files; never inside the data directory

bootstrap:
  dcs:  # the cluster's settings from then on; pgctl edit-config changes them
    postgresql:
      use_pg_rewind: true
      pg_hba:
        - local all all peer
        - host all all 127.0.0.1/32 scram-sha-256
        - host all all samenet scram-sha-256
        - host replication replicator samenet scram-sha-256
    ttl: 9  # how long a leader's lease lasts without renewal
    loop_wait: 3  # the longest time between two cycles of an agent
    retry_timeout: 3  # how long one operation on the DCS or the server may be retried
    # maximum_lag_on_failover: 1048576  # WAL that a standby may miss and still be promoted unasked
    # maximum_lag_on_syncnode: -1  # WAL a synchronous standby may miss and stay one; 0, -1: any
    # check_timeline: false  # refuse candidates on an older timeline than the cluster's
    # max_timelines_history: 0  # lines kept in the history of leaders; 0: all
    # primary_start_timeout: 300  # time a primary has to come up after a crash, or to be promoted, then others take over; 0: none after a crash
    # primary_stop_timeout: 0  # time to stop, after a checkpoint, before it is forced; 0: 30 s, and 60 s when the agent ends
    # primary_race_backoff: 0  # wait before a race while WAL still arrives
    synchronous_mode: true  # keep synchronous standbys, and promote only them
    # synchronous_mode_strict: false  # block commits when there is no synchronous standby
    # synchronous_node_count: 1  # how many synchronous standbys to keep
    failsafe_mode: true  # stay primary without the DCS while all members agree
    # fast_failover: false  # a synchronous standby replaces a lost primary without waiting for its lease
    # host_silence_timeout: 1.5  # time after which a silent host is lost, 1 or more; 0: no probes
    # pause: false  # maintenance: touch nothing, do not fail over
    # member_slots_ttl: 1800  # how long the slot of a member that is gone is kept; 0: not at all
    # maximum_backup_age: 691200  # the last base backup is reported when it is older; 0: any age will do
    # maximum_delay_on_syncnode: 3  # time a synchronous standby may take to confirm, then a faster one replaces it; 0: any
    # failover_catchup_timeout: 10  # time a candidate has to fetch WAL from a member that may not be promoted; 0: it never does
    # primary_probe_timeout: 30  # time a running primary may be unable to connect or commit, then it is restarted or replaced; 0: no probe
    # backup_full_interval: 604800  # time between two full backups; 0: only on request
    # backup_incremental_interval: 86400  # time between two incremental backups; 0: only on request
    # backup_offset: 3600  # backups and restore tests are timed from so long after Sunday 00:00 UTC
    # backup_retention: 1209600  # how far back a restore stays possible, rounded up to days
    # backup_second_retention: 1209600  # the same for the second repository
    # restore_test_interval: 604800  # time between two restore tests; 0: only on request
    # notify: null  # where alerts go: `url`, a webhook, or `command`, a program; `heartbeat`, a URL
  initdb:
    - encoding: UTF8
    - data-checksums

# tags:
  # nofailover: false  # never become primary
  # failover_priority: 1  # higher is preferred among equals
  # preferred_leader: false  # becomes the leader again once it has been eligible for long
  # nosync: false  # never be synchronous
  # sync_priority: 1  # higher is preferred
  # clonefrom: false  # be cloned from rather than the primary
  # noloadbalance: false  # answer 503 as a replica
  # nostream: false  # do not stream: archive only
  # replicatefrom: node2  # stream from this member
