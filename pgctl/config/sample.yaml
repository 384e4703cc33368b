# The configuration of one pgctl member. Keys that are commented out may be set as well.
# Instead of etcd3 the distributed configuration store (DCS) may be one of: consul, etcd, kubernetes, sqlite, zookeeper.
# All members have the same file, including the passwords. Only `name` and the member's own addresses differ.
# Any password or token can be read from a file instead: write password_file in place of password, and so on.

scope: prod  # the name of the cluster
# namespace:  # the first part of the path of the cluster's keys in the DCS
name: node1  # the name of this member, which must be unique in the cluster
# site:  # rack, room or availability zone of this host

# log:
  # type:  # the kind of log, plain or json
  # level:  # the lowest level that is logged, one of DEBUG, INFO, WARNING, ERROR and CRITICAL
  # traceback_level:  # the level at which tracebacks are logged, ERROR or DEBUG
  # format:  # the format of a line; for json, a list of field names
  # dateformat:  # the format of times, as for strftime
  # static_fields:  # fields that are added to each json record
  # dir:  # the directory of the file pgctl.log; by default the log goes to standard error
  # mode:  # the permissions of the log file, in octal
  # file_num:  # how many old log files are kept
  # file_size:  # the size in bytes at which the log file is rotated
  # loggers:  # the levels of individual loggers
  # deduplicate_heartbeat_logs:  # do not log a line that repeats the previous one

restapi:
  listen: 192.0.2.1:8008  # the host:port on which the REST API listens
  connect_address: 192.0.2.1:8008  # the host:port at which other members reach this REST API
  # certfile:  # the server certificate; if it is set, the API uses HTTPS
  # keyfile:  # the private key of certfile
  # keyfile_password:  # the password of keyfile
  # cafile:  # the CAs that sign client certificates
  # ciphers:  # the allowed ciphers, in OpenSSL's notation
  # verify_client:  # who needs a client certificate; none for nobody, optional for actions, required for every request
  # allowlist:  # the hosts and networks that may request actions; by default all may
  # allowlist_include_members:  # also allow the hosts of the cluster's members
  # http_extra_headers:  # headers that are added to each answer
  # https_extra_headers:  # headers that are added to each answer over TLS
  # request_queue_size:  # how many connections may wait to be accepted; a value below 128 acts as 128
  # handshake_timeout:  # how many seconds a client has for the TLS handshake, from 1 to 3600
  # request_timeout:  # how many seconds a client has to send a request, and to take its reply, from 1 to 3600
  # server_tokens:  # how much the Server header reveals, one of Original, Minimal and ProductOnly
  authentication:
    username: pgctl  # the account that may change everything; it must be the same on all members
    password: FIXME  # the password of this account; it must be the same on all members
    # previous_password:  # the previous password, which stays valid while this key is set
  # operator:
    # username:  # the account that may request actions, such as a switchover, but may not change settings
    # password:  # the password of this account
    # previous_password:  # the previous password, which stays valid while this key is set
  reader:
    username: reader  # the account that may read; if it is not set, everybody may read
    password: FIXME  # the password of this account
    # previous_password:  # the previous password, which stays valid while this key is set

# ctl:
  # insecure:  # do not verify the certificates of members
  # cacert:  # the CAs that sign the members' certificates; without it, the command line uses restapi.cafile
  # verify:  # with ca, only the signer of a member's certificate is checked; with full, members also check the host name
  # certfile:  # the client certificate for requests to members
  # keyfile:  # the private key of certfile
  # keyfile_password:  # the password of keyfile
  # exclude_clusters:  # the names or patterns of clusters that --all and --match leave out
  # authentication:
    # username:  # the account for requests to members; by default restapi.authentication is used
    # password:  # the password of this account
    # previous_password:  # the previous password, which stays valid while this key is set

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
  listen: 192.0.2.1:5432  # the addresses and the port on which the server listens, as addr[,addr...]:port
  connect_address: 192.0.2.1:5432  # the host:port at which other members reach this server
  # proxy_address:  # the host:port of a pooler or proxy in front of this server
  data_dir: "/var/lib/postgresql/data"  # the data directory
  # config_dir:  # the directory of postgresql.conf; by default the one that the server already uses
  # config_base_name:  # the name of the main configuration file, without .conf
  # bin_dir:  # the directory of PostgreSQL's binaries; by default the agent searches PATH
  # database:  # the database to which the agent connects
  # pgpass:  # the password file that the agent writes for PostgreSQL's binaries
  # krbsrvname:  # the Kerberos service name
  # use_unix_socket:  # connect to the local server through its Unix socket
  # use_unix_socket_probe:  # let the probe log in through the Unix socket, while that works
  # use_unix_socket_repl:  # open local replication connections through the Unix socket
  # custom_conf:  # a file that postgresql.conf includes instead of postgresql.base.conf
  # parameters:  # parameters of PostgreSQL
  # parameters_primary:  # parameters that apply only while this member is the primary
  # parameters_replica:  # parameters that apply only while this member is a replica
  # parameters_standby_leader:  # parameters that apply only while this member is a standby leader
  # pg_hba:  # the lines of pg_hba.conf
  # pg_hba_primary:  # the lines of pg_hba.conf while this member is the primary
  # pg_hba_replica:  # the lines of pg_hba.conf while this member is a replica
  # pg_hba_standby_leader:  # the lines of pg_hba.conf while this member is a standby leader
  # pg_ident:  # the lines of pg_ident.conf
  # pg_ident_primary:  # the lines of pg_ident.conf while this member is the primary
  # pg_ident_replica:  # the lines of pg_ident.conf while this member is a replica
  # pg_ident_standby_leader:  # the lines of pg_ident.conf while this member is a standby leader
  # pg_hosts:  # the lines of pg_hosts.conf, which PostgreSQL 19 and later read if ssl_sni is on
  # pg_hosts_primary:  # the lines of pg_hosts.conf while this member is the primary
  # pg_hosts_replica:  # the lines of pg_hosts.conf while this member is a replica
  # pg_hosts_standby_leader:  # the lines of pg_hosts.conf while this member is a standby leader
  # recovery_conf:  # the recovery parameters of a standby, such as restore_command
  # pg_ctl_timeout:  # how many seconds the agent waits for the server to start
  # use_pg_rewind:  # rewind a server whose data have diverged, instead of cloning it again
  # rewind:  # options for pg_rewind
  # remove_data_directory_on_rewind_failure:  # clone the member again if pg_rewind fails; on unless it is set to `false`
  # remove_data_directory_on_diverged_timelines:  # clone the member again if its data have diverged and cannot be rewound; on unless it is set to `false`
  # create_replica_methods:  # the methods by which the agent clones a member; it tries them in turn until one works
  # basebackup:  # options for pg_basebackup
  # backup_directory:  # the directory with your own backups from pg_basebackup, each in a subdirectory
  # callbacks:  # the commands that the agent runs when the server's state or role changes
  # pre_promote:  # a command that must succeed before a promotion
  # before_stop:  # a command that the agent runs before it stops the server
  # poolers:  # the PgBouncers, as host:port/database, that the agent pauses while the primary moves
  # bin_name:  # the names of PostgreSQL's binaries, if they are not the usual ones
    # pg_ctl:
    # initdb:
    # pg_controldata:
    # pg_basebackup:
    # postgres:
    # pg_isready:
    # pg_rewind:
  authentication:  # each role may also have a previous_password, and these options of libpq: sslmode,
    # sslcert, sslkey, sslpassword, sslrootcert, sslcrl, sslcrldir, gssencmode, channel_binding, sslnegotiation
    superuser:  # the role with which the agent logs in to its own server
      username: postgres
      password: FIXME
    replication:  # the role with which standbys stream
      username: replicator
      password: FIXME
    # rewind:  # the role with which pg_rewind reads from the new primary; by default the superuser
      # username:
      # password:
    # pooler:  # the account with which the agent pauses PgBouncer; by default the superuser
      # username:
      # password:

# watchdog:
  # mode:  # whether the agent uses a watchdog, one of automatic, off and required
  # device:  # the watchdog's device file
  # driver:  # the watchdog's driver
  # safety_margin:  # the watchdog's timeout is this many seconds shorter than the ttl

# pgctl:
  # run_dir:  # the directory for the fence's files; it must not be inside the data directory

bootstrap:
  dcs:  # the cluster-wide settings with which a new cluster begins; change them later with pgctl edit-config
    postgresql:
      use_pg_rewind: true
      pg_hba:
        - local all all peer
        - host all all 127.0.0.1/32 scram-sha-256
        - host all all samenet scram-sha-256
        - host replication replicator samenet scram-sha-256
    ttl: 9  # how long the leader's lease lasts if it is not renewed
    loop_wait: 3  # the longest time between two cycles of the agent's main loop
    retry_timeout: 3  # how long the agent retries one operation on the DCS or on the server
    # maximum_lag_on_failover: 1048576  # the largest lag with which a standby is still promoted automatically
    # maximum_lag_on_syncnode: -1  # the largest lag with which a standby stays synchronous; 0 or -1 means no limit
    # check_timeline: false  # do not promote a standby that is on an older timeline than the cluster
    # max_timelines_history: 0  # how many past timelines the history in the DCS keeps; 0 keeps all
    # primary_start_timeout: 300  # how long a start after a crash, or a promotion, may take before another member takes over; with 0 a crash causes a failover at once
    failover_on_crash: true  # do not wait for a long crash recovery of the primary if a synchronous standby can take over without any loss
    # primary_stop_timeout: 0  # how long a shutdown may take after its checkpoint before the agent forces it; with 0 it may stall for 30 s, or 60 s if the agent itself is stopping
    # primary_race_backoff: 0  # how long a standby delays the election while it still receives WAL from the old primary
    synchronous_mode: true  # use synchronous replication, and promote only synchronous standbys
    # synchronous_mode_strict: false  # let commits wait while there is no synchronous standby
    # synchronous_node_count: 1  # how many standbys must confirm each commit
    # synchronous_cross_site: null  # in which sites the synchronous standbys are; without it, each commit gets a copy in another site if it can
    # failover_site_first: null  # let the primary's site count before `failover_priority` in an election; without it, that is so only if `synchronous_cross_site` is set
    failsafe_mode: true  # keep the primary running while the DCS is unavailable, as long as all members agree
    # fast_failover: false  # let a synchronous standby replace a lost primary before the leader's lease has ended
    # host_silence_timeout: 1.5  # how long a host may answer no probes before it counts as lost, at least 1 s; 0 turns these probes off
    # pause: false  # maintenance mode, in which the agents leave the servers alone and there is no automatic failover
    # member_slots_ttl: 1800  # how long the members keep the replication slot of a member that is gone; 0 drops it at once
    # maximum_backup_age: 691200  # the age at which pgctl reports the last base backup as too old; 0 turns the check off
    # maximum_delay_on_syncnode: 3  # how long a synchronous standby may take to confirm WAL before a faster one replaces it; 0 means no limit
    # failover_catchup_timeout: 10  # how long a candidate may fetch missing WAL from a member that cannot be promoted; 0 turns that off
    # primary_probe_timeout: 30  # how long a running primary may fail to accept connections or commits before it is restarted or replaced; 0 turns the probe off
    # prewarm_timeout: 10  # how long the candidate of a switchover may read the primary's hot pages beforehand; 0 turns that off
    # analyze_after_promotion: true  # slowly analyze the tables of a new primary, so that autovacuum finds their dead rows
    # backup_full_interval: 604800  # the time between two full backups; with 0 they are taken only on request
    # backup_incremental_interval: 86400  # the time between two incremental backups; with 0 they are taken only on request
    # backup_offset: 3600  # the intervals of backups and restore tests count from this long after Sunday 00:00 UTC
    # backup_retention: 1209600  # how far back you can restore from the first repository, rounded up to whole days
    # backup_second_retention: 1209600  # how far back you can restore from the second repository, rounded up to whole days
    # restore_test_interval: 604800  # the time between two restore tests; with 0 they run only on request
    # pooler_reset: on  # let the pooler of `pgctl setup` reset a session after each transaction
    # pooler_refusal: on  # let the pooler of `pgctl setup` refuse connections while it has no primary
    # read_port_lag_check: on  # let the proxies' read port leave out standbys that are delayed or far behind
    # read_port_affinity: on  # let the proxies' read port lead all sessions from one address to one standby
    # staging_copy: false  # have `pgctl status` say that the cluster is a copy; `pgctl setup --copy` sets it
    # notify: null  # where alerts go, either to the webhook `url` or to the program `command`; `heartbeat` is a URL that is requested every minute
  initdb:
    - encoding: UTF8
    - data-checksums

# tags:
  # nofailover: false  # never promote this member
  # failover_priority: 1  # among equally good candidates, the one with the highest value is promoted
  # preferred_leader: false  # switch over to this member once it has been healthy for some time
  # nosync: false  # never make this member a synchronous standby
  # sync_priority: 1  # members with a higher value are preferred as synchronous standbys
  # clonefrom: false  # let new members clone this member instead of the primary
  # noloadbalance: false  # answer 503 on /replica, so that load balancers send no reads here
  # nostream: false  # do not stream, and get WAL only from the archive
  # replicatefrom: node2  # stream from this member instead of from the leader
