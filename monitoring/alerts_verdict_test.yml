# promtool test rules alerts_verdict_test.yml
rule_files: [alerts.yml]
evaluation_interval: 30s

tests:
  - interval: 1m
    input_series:
      - {series: 'pgctl_verdict{scope="well",name="a"}', values: 0x10}
      - {series: 'pgctl_failover_ready{scope="well",name="a"}', values: 1x10}
      - {series: 'pgctl_failover_ready{scope="well",name="b"}', values: 0x10}
      # A member that cannot judge hides nothing.
      - {series: 'pgctl_verdict{scope="down",name="a"}', values: 2x10}
      - {series: 'pgctl_verdict{scope="down",name="b"}', values: 3x10}
      - {series: 'pgctl_verdict{scope="alone",name="a"}', values: 1x10}
      - {series: 'pgctl_failover_ready{scope="alone",name="a"}', values: 0x10}
    promql_expr_test:
      - expr: count by (alertname, scope) (ALERTS{alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="PgctlClusterDown",scope="down"}', value: 1}
          - {labels: '{alertname="PgctlClusterDegraded",scope="alone"}', value: 1}
          - {labels: '{alertname="PgctlFailoverNotReady",scope="alone"}', value: 1}

  # The only standby is drained until minute 10, and its host goes down.
  - interval: 1m
    input_series:
      - {series: 'pgctl_drained_until_timestamp_seconds{scope="prod",name="b",job="pgctl",instance="b"}', values: 600 stale}
      - {series: 'up{job="pgctl",instance="b"}', values: 1 0x20}
      - {series: 'pgctl_verdict{scope="prod",name="a"}', values: 0x20}
      - {series: 'pgctl_failover_ready{scope="prod",name="a"}', values: 0x20}
      - {series: 'pgctl_etcd_votes_silent{scope="prod",name="a"}', values: 1x20}
    promql_expr_test:
      - expr: ALERTS
        eval_time: 9m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 18m
        exp_samples:
          - {labels: '{alertname="PgctlMemberSilent"}', value: 1}
          - {labels: '{alertname="PgctlFailoverNotReady"}', value: 1}
          - {labels: '{alertname="PgctlEtcdMemberLost"}', value: 1}
