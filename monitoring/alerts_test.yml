# promtool test rules alerts_test.yml
#
# One cluster for each fault, named after it, with the samples that matter; together they fire what is listed, and no more.
rule_files: [alerts.yml]
evaluation_interval: 30s

tests:
  - interval: 1m
    input_series:
      # A leader, a standby that streams and has replayed all but a little, and one that is being copied.
      - {series: 'patroni_primary{scope="well",name="a"}', values: 1x10}
      - {series: 'patroni_primary{scope="well",name="b"}', values: 0x10}
      - {series: 'patroni_primary{scope="well",name="c"}', values: 0x10}
      - {series: 'patroni_standby_leader{scope="well",name="a"}', values: 0x10}
      - {series: 'patroni_standby_leader{scope="well",name="b"}', values: 0x10}
      - {series: 'patroni_standby_leader{scope="well",name="c"}', values: 0x10}
      - {series: 'patroni_replica{scope="well",name="b"}', values: 1x10}
      - {series: 'patroni_postgres_running{scope="well",name="a"}', values: 1x10}
      - {series: 'patroni_postgres_running{scope="well",name="b"}', values: 1x10}
      - {series: 'patroni_postgres_running{scope="well",name="c"}', values: 0x10}
      - {series: 'patroni_postgres_streaming{scope="well",name="b"}', values: 1x10}
      - {series: 'patroni_postgres_state{scope="well",name="c"}', values: 4x10}
      - {series: 'patroni_xlog_location{scope="well",name="a"}', values: 900000000x10}
      - {series: 'patroni_xlog_location{scope="well",name="b"}', values: 0x10}
      - {series: 'patroni_xlog_received_location{scope="well",name="a"}', values: 0x10}
      - {series: 'patroni_xlog_received_location{scope="well",name="b"}', values: 899999000x10}
      - {series: 'patroni_xlog_replayed_location{scope="well",name="a"}', values: 0x10}
      - {series: 'patroni_xlog_replayed_location{scope="well",name="b"}', values: 899999000x10}
      - {series: 'patroni_xlog_replayed_timestamp{scope="well",name="b"}', values: 0x10}
      - {series: 'patroni_is_paused{scope="well",name="a"}', values: 0x10}
      - {series: 'patroni_pending_restart{scope="well",name="a"}', values: 0x10}
      - {series: 'patroni_failsafe_mode_is_active{scope="well",name="a"}', values: 0x10}
      - {series: 'pgctl_store_readable{scope="well",name="a"}', values: 1x10}
      - {series: 'pgctl_start_failures{scope="well",name="c"}', values: 1x10}
      - {series: 'pgctl_cycle_age_seconds{scope="well",name="a"}', values: 9x10}
      - {series: 'up{job="pgctl",instance="a:8008"}', values: 1x10}

      # The leader of a standby cluster, fed by an archive.
      - {series: 'patroni_primary{scope="elsewhere",name="a"}', values: 0x10}
      - {series: 'patroni_standby_leader{scope="elsewhere",name="a"}', values: 1x10}
      - {series: 'patroni_postgres_running{scope="elsewhere",name="a"}', values: 1x10}
      - {series: 'patroni_postgres_streaming{scope="elsewhere",name="a"}', values: 0x10}

      # A leader whose server is down, and a standby that still says it streams.
      - {series: 'patroni_primary{scope="leaderless",name="a"}', values: 1x10}
      - {series: 'patroni_primary{scope="leaderless",name="b"}', values: 0x10}
      - {series: 'patroni_standby_leader{scope="leaderless",name="a"}', values: 0x10}
      - {series: 'patroni_standby_leader{scope="leaderless",name="b"}', values: 0x10}
      - {series: 'patroni_postgres_running{scope="leaderless",name="a"}', values: 0x10}
      - {series: 'patroni_postgres_running{scope="leaderless",name="b"}', values: 1x10}
      - {series: 'patroni_postgres_streaming{scope="leaderless",name="b"}', values: 1x10}

      # All hosts are lost.
      - {series: 'patroni_version{scope="gone",name="a"}', values: 40100x3 stale}
      - {series: 'patroni_version{scope="well",name="a"}', values: 40100x10}
      - {series: 'patroni_version{scope="well",name="b"}', values: 40100x3 stale}

      - {series: 'patroni_primary{scope="split",name="a"}', values: 1x10}
      - {series: 'patroni_primary{scope="split",name="b"}', values: 1x10}
      - {series: 'patroni_postgres_running{scope="split",name="a"}', values: 1x10}
      - {series: 'patroni_postgres_running{scope="split",name="b"}', values: 1x10}

      # One standby lags behind, one does not stream.
      - {series: 'patroni_primary{scope="behind",name="a"}', values: 1x10}
      - {series: 'patroni_primary{scope="behind",name="b"}', values: 0x10}
      - {series: 'patroni_primary{scope="behind",name="c"}', values: 0x10}
      - {series: 'patroni_standby_leader{scope="behind",name="a"}', values: 0x10}
      - {series: 'patroni_standby_leader{scope="behind",name="b"}', values: 0x10}
      - {series: 'patroni_standby_leader{scope="behind",name="c"}', values: 0x10}
      - {series: 'patroni_replica{scope="behind",name="b"}', values: 1x10}
      - {series: 'patroni_postgres_running{scope="behind",name="a"}', values: 1x10}
      - {series: 'patroni_postgres_running{scope="behind",name="b"}', values: 1x10}
      - {series: 'patroni_postgres_running{scope="behind",name="c"}', values: 1x10}
      - {series: 'patroni_postgres_streaming{scope="behind",name="b"}', values: 1x10}
      - {series: 'patroni_postgres_streaming{scope="behind",name="c"}', values: 0x10}
      - {series: 'patroni_xlog_location{scope="behind",name="a"}', values: 900000000x10}
      - {series: 'patroni_xlog_received_location{scope="behind",name="a"}', values: 0x10}
      - {series: 'patroni_xlog_replayed_location{scope="behind",name="b"}', values: 800000000x10}
      - {series: 'patroni_xlog_replayed_timestamp{scope="behind",name="b"}', values: 0x10}

      - {series: 'up{job="patroni",instance="b:8008"}', values: 0x10}
      - {series: 'pgctl_cycle_age_seconds{scope="stuck",name="a",instance="c:8008"}', values: 99+60x10}
      - {series: 'pgctl_start_failures{scope="broken",name="a"}', values: 3x10}
      - {series: 'pgctl_store_readable{scope="cut",name="a"}', values: 0x10}
      - {series: 'patroni_failsafe_mode_is_active{scope="cut",name="a"}', values: 1x10}

    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 45s
      - expr: count by (alertname, severity, scope, name, instance) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {value: 1, labels: '{alertname="PgctlNoLeader", severity="critical", scope="leaderless"}'}
          - {value: 1, labels: '{alertname="PgctlNoLeader", severity="critical", scope="gone"}'}
          - {value: 1, labels: '{alertname="PgctlTwoPrimaries", severity="critical", scope="split"}'}
          - {value: 1, labels: '{alertname="PgctlStandbyNotStreaming", severity="warning", scope="leaderless", name="a"}'}
          - {value: 1, labels: '{alertname="PgctlStandbyNotStreaming", severity="warning", scope="behind", name="c"}'}
          - {value: 1, labels: '{alertname="PgctlStandbyLags", severity="warning", scope="behind", name="b"}'}
          - {value: 1, labels: '{alertname="PgctlMemberSilent", severity="warning", instance="b:8008"}'}
          - {value: 1, labels: '{alertname="PgctlMemberSilent", severity="warning", scope="stuck", name="a", instance="c:8008"}'}
          - {value: 1, labels: '{alertname="PgctlServerFails", severity="warning", scope="broken", name="a"}'}
          - {value: 1, labels: '{alertname="PgctlStoreUnreadable", severity="critical", scope="cut", name="a"}'}
          - {value: 1, labels: '{alertname="PgctlFailsafeMode", severity="critical", scope="cut"}'}

    alert_rule_test:
      - alertname: PgctlNoLeader
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, scope: leaderless}
            exp_annotations:
              summary: Cluster leaderless has no primary, so it accepts no writes.
              description: "`pgctl status leaderless` says why no member is promoted, and what to do."
          - exp_labels: {severity: critical, scope: gone}
            exp_annotations:
              summary: Cluster gone has no primary, so it accepts no writes.
              description: "`pgctl status gone` says why no member is promoted, and what to do."

  # A failover: for 45 s there is no leader, which is seen and alarms nobody.
  - interval: 15s
    input_series:
      - {series: 'patroni_primary{scope="prod",name="a"}', values: 1x4 0x25}
      - {series: 'patroni_primary{scope="prod",name="b"}', values: 0x7 1x22}
      - {series: 'patroni_standby_leader{scope="prod",name="a"}', values: 0x30}
      - {series: 'patroni_standby_leader{scope="prod",name="b"}', values: 0x30}
      - {series: 'patroni_postgres_running{scope="prod",name="a"}', values: 1x30}
      - {series: 'patroni_postgres_running{scope="prod",name="b"}', values: 1x30}
      - {series: 'patroni_postgres_streaming{scope="prod",name="a"}', values: 0x9 1x20}
      - {series: 'patroni_postgres_streaming{scope="prod",name="b"}', values: 1x4 0x25}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[7m])', eval_time: 7m}
      - expr: max by (alertname) (max_over_time(ALERTS{alertname="PgctlNoLeader"}[7m]))
        eval_time: 7m
        exp_samples:
          - {value: 1, labels: '{alertname="PgctlNoLeader"}'}

  # What fails slowly. The cluster "well" is just within every limit.
  - interval: 1m
    input_series:
      - {series: 'pgctl_probe_failing{scope="well",name="a"}', values: 0x10}
      - {series: 'pgctl_probe_failing{scope="ill",name="a"}', values: 1x10}
      - {series: 'pgctl_etcd_votes_silent{scope="well",name="a"}', values: 0x10}
      - {series: 'pgctl_etcd_votes_silent{scope="ill",name="a"}', values: 1x10}
      - {series: 'pgctl_archive_failing{scope="well",name="a"}', values: 0x10}
      - {series: 'pgctl_archive_failing{scope="ill",name="a"}', values: 1x10}
      - {series: 'pgctl_backup_problems{scope="well",name="a"}', values: 0x10}
      - {series: 'pgctl_backup_problems{scope="ill",name="a",kinds="hole"}', values: 1x10}
      - {series: 'pgctl_disk_free_ratio{scope="well",name="a"}', values: 0.16x10}
      - {series: 'pgctl_disk_free_ratio{scope="ill",name="a"}', values: 0.14x10}
      - {series: 'pgctl_wraparound_age{scope="well",name="a"}', values: 999000000x10}
      - {series: 'pgctl_wraparound_age{scope="ill",name="a"}', values: 1001000000x10}
    promql_expr_test:
      - expr: count by (alertname, scope) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {value: 1, labels: '{alertname="PgctlNotServing", scope="ill"}'}
          - {value: 1, labels: '{alertname="PgctlEtcdMemberLost", scope="ill"}'}
          - {value: 1, labels: '{alertname="PgctlArchivingFails", scope="ill"}'}
          - {value: 1, labels: '{alertname="PgctlBackupProblem", scope="ill"}'}
          - {value: 1, labels: '{alertname="PgctlDiskFills", scope="ill"}'}
          - {value: 1, labels: '{alertname="PgctlWraparound", scope="ill"}'}
