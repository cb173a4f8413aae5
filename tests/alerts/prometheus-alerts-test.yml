# Run with: promtool test rules tests/alerts/prometheus-alerts-test.yml
# Each test has one sample a minute. It checks that no alert is pending or firing while all is well, and that
# exactly the expected alert fires otherwise.
rule_files: [../../config/prometheus-alerts.yml]
evaluation_interval: 1m
tests:
  - name: TarryMQDown
    interval: 1m
    input_series:
      - {series: 'up{job="tarrymq", instance="mq"}', values: 1x30 0x30}
    promql_expr_test:
      - {eval_time: 30m, expr: ALERTS, exp_samples: []}
      - eval_time: 33m
        expr: sum without (job, instance, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQDown", alertstate="firing"}', value: 1}]

  # Two restarts are tolerated.
  - name: TarryMQRestarting
    interval: 1m
    input_series:
      - {series: 'tarrymq_uptime_seconds{job="tarrymq", instance="mq"}', values: 60+60x9 5+60x9 5+60x9 5+60x9}
    promql_expr_test:
      - {eval_time: 29m, expr: ALERTS, exp_samples: []}
      - eval_time: 31m
        expr: sum without (job, instance, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQRestarting", alertstate="firing"}', value: 1}]

  - name: TarryMQMemoryAlarm
    interval: 1m
    input_series:
      - {series: 'tarrymq_alarms_memory_used_watermark{job="tarrymq", instance="mq"}', values: 0x30 1x30}
    promql_expr_test:
      - {eval_time: 30m, expr: ALERTS, exp_samples: []}
      - eval_time: 33m
        expr: sum without (job, instance, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQMemoryAlarm", alertstate="firing"}', value: 1}]

  - name: TarryMQDiskAlarm
    interval: 1m
    input_series:
      - {series: 'tarrymq_alarms_free_disk_space_watermark{job="tarrymq", instance="mq"}', values: 0x30 1x30}
    promql_expr_test:
      - {eval_time: 30m, expr: ALERTS, exp_samples: []}
      - eval_time: 33m
        expr: sum without (job, instance, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQDiskAlarm", alertstate="firing"}', value: 1}]

  - name: TarryMQOutOfDescriptors
    interval: 1m
    input_series:
      - {series: 'tarrymq_alarms_file_descriptor_limit{job="tarrymq", instance="mq"}', values: 0x30 1x30}
    promql_expr_test:
      - {eval_time: 30m, expr: ALERTS, exp_samples: []}
      - eval_time: 33m
        expr: sum without (job, instance, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQOutOfDescriptors", alertstate="firing"}', value: 1}]

  # The test begins at time 0, and the certificate expires 14 days and 30 minutes later.
  - name: TarryMQCertificateExpiring
    interval: 1m
    input_series:
      - {series: 'tarrymq_tls_certificate_expiry_timestamp_seconds{job="tarrymq", instance="mq"}', values: 1211400x60}
    promql_expr_test:
      - {eval_time: 30m, expr: ALERTS, exp_samples: []}
      - eval_time: 33m
        expr: sum without (job, instance, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQCertificateExpiring", alertstate="firing"}', value: 1}]

  - name: TarryMQReadAlarm
    interval: 1m
    input_series:
      - {series: 'tarrymq_alarms_read{job="tarrymq", instance="mq"}', values: 0x30 1x30}
    promql_expr_test:
      - {eval_time: 30m, expr: ALERTS, exp_samples: []}
      - eval_time: 33m
        expr: sum without (job, instance, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQReadAlarm", alertstate="firing"}', value: 1}]

  - name: TarryMQMemoryHigh
    interval: 1m
    input_series:
      - {series: 'tarrymq_process_resident_memory_bytes{job="tarrymq", instance="mq"}', values: 750x30 850x30}
      - {series: 'tarrymq_resident_memory_limit_bytes{job="tarrymq", instance="mq"}', values: 1000x61}
    promql_expr_test:
      - {eval_time: 30m, expr: ALERTS, exp_samples: []}
      - eval_time: 45m
        expr: sum without (job, instance, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQMemoryHigh", alertstate="firing"}', value: 1}]

  - name: TarryMQDiskFilling
    interval: 1m
    input_series:
      - {series: 'tarrymq_disk_space_available_bytes{job="tarrymq", instance="mq"}', values: 10000x30 10000-100x60}
      - {series: 'tarrymq_disk_space_available_limit_bytes{job="tarrymq", instance="mq"}', values: 50x91}
    promql_expr_test:
      - {eval_time: 30m, expr: ALERTS, exp_samples: []}
      - eval_time: 90m
        expr: sum without (job, instance, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQDiskFilling", alertstate="firing"}', value: 1}]

  # Handshake timeouts are ignored.
  - name: TarryMQLimitHit
    interval: 1m
    input_series:
      - {series: 'tarrymq_limit_hits_total{job="tarrymq", instance="mq", limit="connections"}', values: 0x30 1x30}
      - {series: 'tarrymq_limit_hits_total{job="tarrymq", instance="mq", limit="handshake_timeout"}', values: 0+1x61}
    promql_expr_test:
      - {eval_time: 30m, expr: ALERTS, exp_samples: []}
      - eval_time: 33m
        expr: sum without (job, instance, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQLimitHit", alertstate="firing", limit="connections"}', value: 1}]

  - name: TarryMQLoginFailures
    interval: 1m
    input_series:
      - {series: 'tarrymq_auth_attempts_failed_total{job="tarrymq", instance="mq", protocol="http"}', values: 0+5x30 180+30x30}
    promql_expr_test:
      - {eval_time: 30m, expr: ALERTS, exp_samples: []}
      - eval_time: 45m
        expr: sum without (job, instance, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQLoginFailures", alertstate="firing", protocol="http"}', value: 1}]

  # The broker has already waited, and the alarms and the cluster have rules of their own.
  - name: TarryMQNeedsAction
    interval: 1m
    input_series:
      - {series: 'tarrymq_needs_action{job="tarrymq", instance="mq", kind="none"}', values: 0x60}
      - {series: 'tarrymq_needs_action{job="tarrymq", instance="mq", kind="alarm"}', values: 1x60}
      - {series: 'tarrymq_needs_action{job="tarrymq", instance="mq", kind="breaker", queue="orders"}', values: _x31 1x30}
    promql_expr_test:
      - {eval_time: 30m, expr: ALERTS, exp_samples: []}
      - eval_time: 31m
        expr: sum without (job, instance, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQNeedsAction", alertstate="firing", kind="breaker", queue="orders"}', value: 1}]

  - name: TarryMQRetriesLate
    interval: 1m
    input_series:
      - {series: 'tarrymq_retry_lag_seconds_bucket{job="tarrymq", instance="mq", queue="orders", le="5"}', values: 0+100x30 3050+50x30}
      - {series: 'tarrymq_retry_lag_seconds_bucket{job="tarrymq", instance="mq", queue="orders", le="30"}', values: 0+100x61}
      - {series: 'tarrymq_retry_lag_seconds_bucket{job="tarrymq", instance="mq", queue="orders", le="+Inf"}', values: 0+100x61}
    promql_expr_test:
      - {eval_time: 30m, expr: ALERTS, exp_samples: []}
      - eval_time: 50m
        expr: sum without (job, instance, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQRetriesLate", alertstate="firing", queue="orders"}', value: 1}]

  # The other counter falls, as a sum does when a link is deleted.
  - name: TarryMQLinkRefused
    interval: 1m
    input_series:
      - {series: 'tarrymq_link_refused_total{job="tarrymq", instance="mq", link="old"}', values: 2x30 3x30}
      - {series: 'tarrymq_link_refused_total{job="tarrymq", instance="mq", link="sum"}', values: 9x25 4x35}
    promql_expr_test:
      - {eval_time: 30m, expr: ALERTS, exp_samples: []}
      - eval_time: 32m
        expr: sum without (job, instance, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQLinkRefused", alertstate="firing", link="old"}', value: 1}]

  # A reader that catches up is fine.
  - name: TarryMQStreamReaderBehind
    interval: 1m
    input_series:
      - {series: 'tarrymq_stream_reader_lag{job="tarrymq", instance="mq", reader="slow"}', values: 0+1000x60}
      - {series: 'tarrymq_stream_reader_lag{job="tarrymq", instance="mq", reader="new"}', values: 900000-1000x60}
    promql_expr_test:
      - {eval_time: 10m, expr: ALERTS, exp_samples: []}
      - eval_time: 30m
        expr: sum without (job, instance, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQStreamReaderBehind", alertstate="firing", reader="slow"}', value: 1}]

  # A link with nothing to move is fine.
  - name: TarryMQLinkStuck
    interval: 1m
    input_series:
      - {series: 'tarrymq_link_holding{job="tarrymq", instance="mq", link="old"}', values: 0x70}
      - {series: 'tarrymq_link_messages_pending{job="tarrymq", instance="mq", link="old"}', values: 5x70}
      - {series: 'tarrymq_link_forwarded_total{job="tarrymq", instance="mq", link="old"}', values: 0+10x30 300x40}
      - {series: 'tarrymq_link_holding{job="tarrymq", instance="mq", link="idle"}', values: 0x70}
      - {series: 'tarrymq_link_messages_pending{job="tarrymq", instance="mq", link="idle"}', values: 0x70}
      - {series: 'tarrymq_link_forwarded_total{job="tarrymq", instance="mq", link="idle"}', values: 7x70}
    promql_expr_test:
      - {eval_time: 30m, expr: ALERTS, exp_samples: []}
      - eval_time: 55m
        expr: sum without (job, instance, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQLinkStuck", alertstate="firing", link="old"}', value: 1}]

  # A follower never confirms, and the lead moves once before it is lost.
  - name: TarryMQClusterNotConfirming
    interval: 1m
    input_series:
      - {series: 'tarrymq_cluster_confirming{job="tarrymq", instance="a"}', values: 1x10 0x50}
      - {series: 'tarrymq_cluster_confirming{job="tarrymq", instance="b"}', values: 0x10 1x19 0x30}
    promql_expr_test:
      - {eval_time: 30m, expr: ALERTS, exp_samples: []}
      - eval_time: 33m
        expr: sum without (job, instance, node, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQClusterNotConfirming", alertstate="firing"}', value: 1}]

  - name: TarryMQClusterNeedsRecovery
    interval: 1m
    input_series:
      - {series: 'tarrymq_cluster_confirming{job="tarrymq", instance="a"}', values: 1x61}
      - {series: 'tarrymq_cluster_waiting{job="tarrymq", instance="a"}', values: 0x30 1x30}
    promql_expr_test:
      - {eval_time: 30m, expr: ALERTS, exp_samples: []}
      - eval_time: 34m
        expr: sum without (job, instance, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQClusterNeedsRecovery", alertstate="firing"}', value: 1}]

  # Node b restarts and later stalls, while node c gets a long copy.
  - name: TarryMQClusterNodeNotInSync
    interval: 1m
    input_series:
      - {series: 'tarrymq_cluster_follower_stalled_seconds{job="tarrymq", instance="a", node="b"}', values: 0x10 45 0x19 30+60x10}
      - {series: 'tarrymq_cluster_follower_stalled_seconds{job="tarrymq", instance="a", node="c"}', values: 0x45}
      - {series: 'tarrymq_cluster_follower_in_sync{job="tarrymq", instance="a", node="c"}', values: 0x45}
    promql_expr_test:
      - {eval_time: 11m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - {eval_time: 32m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 33m
        expr: sum without (job, instance, node, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQClusterNodeNotInSync", alertstate="firing"}', value: 1}]

  - name: TarryMQClusterNodeTrouble
    interval: 1m
    input_series:
      - {series: 'tarrymq_cluster_node_trouble{job="tarrymq", instance="a", node="b"}', values: 0x10 1 0x19 1x10}
    promql_expr_test:
      - {eval_time: 11m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - {eval_time: 30m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 33m
        expr: sum without (job, instance, node, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQClusterNodeTrouble", alertstate="firing"}', value: 1}]

  - name: TarryMQClusterClocksDisagree
    interval: 1m
    input_series:
      - {series: 'tarrymq_cluster_follower_clock_ahead_seconds{job="tarrymq", instance="a", node="b"}', values: 4x30 -6x10}
    promql_expr_test:
      - {eval_time: 30m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 33m
        expr: sum without (job, instance, node, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQClusterClocksDisagree", alertstate="firing"}', value: 1}]

  - name: TarryMQClusterUpgradeUnfinished
    interval: 1m
    input_series:
      - {series: 'tarrymq_cluster_upgradable_seconds{job="tarrymq", instance="a"}', values: 84600+60x40}
    promql_expr_test:
      - {eval_time: 29m, expr: 'ALERTS{alertstate="firing"}', exp_samples: []}
      - eval_time: 31m
        expr: sum without (job, instance, node, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQClusterUpgradeUnfinished", alertstate="firing"}', value: 1}]

  - name: TarryMQClusterFollowerSlow
    interval: 1m
    input_series:
      - {series: 'tarrymq_cluster_follower_lag_seconds{job="tarrymq", instance="a", node="b"}', values: 0x30 2x30}
      - {series: 'tarrymq_cluster_follower_in_sync{job="tarrymq", instance="a", node="b"}', values: 1x61}
    promql_expr_test:
      - {eval_time: 30m, expr: ALERTS, exp_samples: []}
      - eval_time: 37m
        expr: sum without (job, instance, node, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQClusterFollowerSlow", alertstate="firing"}', value: 1}]

  - name: TarryMQClusterEtcdUnreachable
    interval: 1m
    input_series:
      - {series: 'tarrymq_cluster_etcd_reachable{job="tarrymq", instance="a"}', values: 1x30 0x30}
    promql_expr_test:
      - {eval_time: 30m, expr: ALERTS, exp_samples: []}
      - eval_time: 34m
        expr: sum without (job, instance, node, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQClusterEtcdUnreachable", alertstate="firing"}', value: 1}]

  - name: TarryMQClusterEtcdAlarm
    interval: 1m
    input_series:
      - {series: 'tarrymq_cluster_etcd_alarms{job="tarrymq", instance="a"}', values: 0x30 1x40}
    promql_expr_test:
      - {eval_time: 30m, expr: ALERTS, exp_samples: []}
      - eval_time: 33m
        expr: sum without (job, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQClusterEtcdAlarm", alertstate="firing"}', value: 1}]

  - name: TarryMQClusterEtcdMemberDown
    interval: 1m
    input_series:
      - {series: 'tarrymq_cluster_etcd_member_up{job="tarrymq", instance="a", member="mq3"}', values: 1x30 0x40}
    promql_expr_test:
      - {eval_time: 30m, expr: ALERTS, exp_samples: []}
      - eval_time: 37m
        expr: sum without (job, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQClusterEtcdMemberDown", alertstate="firing", member="mq3"}', value: 1}]

  - name: TarryMQClusterEtcdHasTwoMembers
    interval: 1m
    input_series:
      - {series: 'tarrymq_cluster_etcd_members{job="tarrymq", instance="a"}', values: 3x30 2x40}
    promql_expr_test:
      - {eval_time: 30m, expr: ALERTS, exp_samples: []}
      - eval_time: 62m
        expr: sum without (job, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQClusterEtcdHasTwoMembers", alertstate="firing"}', value: 1}]

  - name: TarryMQClusterEtcdFilling
    interval: 1m
    input_series:
      - {series: 'tarrymq_cluster_etcd_size_bytes{job="tarrymq", instance="a"}', values: 1000000000x30 1700000000x40}
    promql_expr_test:
      - {eval_time: 30m, expr: ALERTS, exp_samples: []}
      - eval_time: 42m
        expr: sum without (job, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQClusterEtcdFilling", alertstate="firing"}', value: 1}]

  # Three elections are tolerated.
  - name: TarryMQClusterLeaderUnstable
    interval: 1m
    input_series:
      - {series: 'tarrymq_cluster_epoch{job="tarrymq", instance="a"}', values: 5x30 6 7 8 8 9x10}
    promql_expr_test:
      - {eval_time: 34m, expr: ALERTS, exp_samples: []}
      - eval_time: 35m
        expr: sum without (job, instance, node, severity) (ALERTS)
        exp_samples: [{labels: '{alertname="TarryMQClusterLeaderUnstable", alertstate="firing"}', value: 1}]

  - name: A healthy cluster hides no alert of another
    interval: 1m
    input_series:
      - {series: 'tarrymq_cluster_confirming{job="tarrymq", namespace="a"}', values: 0x40}
      - {series: 'tarrymq_cluster_confirming{job="tarrymq", namespace="b"}', values: 1x40}
      - {series: 'tarrymq_cluster_follower_stalled_seconds{job="tarrymq", service="a", node="mq1"}', values: 0+60x40}
      - {series: 'tarrymq_cluster_follower_stalled_seconds{job="tarrymq", service="b", node="mq1"}', values: 0x40}
      - {series: 'tarrymq_cluster_etcd_members{job="tarrymq", cluster="a"}', values: 2x40}
      - {series: 'tarrymq_cluster_etcd_members{job="tarrymq", cluster="b"}', values: 3x40}
      - {series: 'tarrymq_cluster_epoch{job="tarrymq", namespace="a"}', values: 1x30 5x10}
      - {series: 'tarrymq_cluster_epoch{job="tarrymq", namespace="b"}', values: 50x40}
    promql_expr_test:
      - eval_time: 35m
        expr: sum without (job, node, severity) (ALERTS)
        exp_samples:
          - {labels: '{alertname="TarryMQClusterNotConfirming", alertstate="firing", namespace="a"}', value: 1}
          - {labels: '{alertname="TarryMQClusterNodeNotInSync", alertstate="firing", service="a"}', value: 1}
          - {labels: '{alertname="TarryMQClusterEtcdHasTwoMembers", alertstate="firing", cluster="a"}', value: 1}
          - {labels: '{alertname="TarryMQClusterLeaderUnstable", alertstate="firing", namespace="a"}', value: 1}
