# promtool test rules alerts_hours_test.yml
#
# Apart from alerts_test.yml, because evaluating a whole day at its interval is slow.
rule_files: [alerts.yml]
evaluation_interval: 10m

tests:
  # What may last for hours, and is forgotten then.
  - interval: 1m
    input_series:
      - {series: 'patroni_is_paused{scope="forgotten",name="a"}', values: 1x1500}
      - {series: 'patroni_pending_restart{scope="forgotten",name="a"}', values: 1x1500}
    promql_expr_test:
      - expr: count by (alertname, severity, scope, name) (ALERTS{alertstate="firing"})
        eval_time: 5h
        exp_samples:
          - {value: 1, labels: '{alertname="PgctlPaused", severity="warning", scope="forgotten"}'}
      - expr: count by (alertname, severity, scope, name) (ALERTS{alertstate="firing"})
        eval_time: 24h30m
        exp_samples:
          - {value: 1, labels: '{alertname="PgctlPaused", severity="warning", scope="forgotten"}'}
          - {value: 1, labels: '{alertname="PgctlPendingRestart", severity="info", scope="forgotten", name="a"}'}

  # A backup ends in the first second, or on the second day; 0 means that none is known.
  - interval: 2m
    input_series:
      - {series: 'pgctl_last_backup_timestamp_seconds{scope="old",name="a"}', values: 1x5800}
      - {series: 'pgctl_last_backup_timestamp_seconds{scope="recent",name="a"}', values: 86400x5800}
      - {series: 'pgctl_last_backup_timestamp_seconds{scope="unknown",name="a"}', values: 0x5800}
    promql_expr_test:
      - expr: count by (alertname, scope) (ALERTS{alertstate="firing"})
        eval_time: 8d30m
        exp_samples:
          - {value: 1, labels: '{alertname="PgctlBackupOld", scope="old"}'}
