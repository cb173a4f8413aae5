# Prometheus alert rules for TarryMQ. docs/reference/on-call.md says what to do about each alert.
# The rules expect a scrape job named "tarrymq". Scrape /metrics/per-object to get an alert for each queue.
# After a change, run: promtool test rules tests/alerts/prometheus-alerts-test.yml
groups:
  - name: tarrymq-broker
    rules:
      - alert: TarryMQDown
        expr: up{job="tarrymq"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus cannot reach the broker at {{ $labels.instance }}."

      - alert: TarryMQRestarting
        expr: resets(tarrymq_uptime_seconds[30m]) >= 3
        labels: {severity: warning}
        annotations:
          summary: "The broker at {{ $labels.instance }} has restarted {{ $value }} times in 30 minutes."

      - alert: TarryMQMemoryAlarm
        expr: tarrymq_alarms_memory_used_watermark == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The broker at {{ $labels.instance }} is blocking publishers because it is low on memory."

      - alert: TarryMQDiskAlarm
        expr: tarrymq_alarms_free_disk_space_watermark == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The broker at {{ $labels.instance }} is blocking publishers because its disk is full or failing."

      - alert: TarryMQReadAlarm
        expr: tarrymq_alarms_read == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The broker at {{ $labels.instance }} cannot read stored messages."

      - alert: TarryMQOutOfDescriptors
        expr: tarrymq_alarms_file_descriptor_limit == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The broker at {{ $labels.instance }} refuses new clients because of its limit of open files."

      - alert: TarryMQCertificateExpiring
        expr: tarrymq_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "A certificate of the {{ $labels.protocol }} listener of {{ $labels.instance }} expires within 14 days or has expired."

      # Above 80%, the broker refuses new queues, exchanges, bindings and vhosts.
      - alert: TarryMQMemoryHigh
        expr: tarrymq_process_resident_memory_bytes / tarrymq_resident_memory_limit_bytes > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The broker at {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory limit."

      - alert: TarryMQDiskFilling
        expr: predict_linear(tarrymq_disk_space_available_bytes[1h], 4 * 3600) < tarrymq_disk_space_available_limit_bytes
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "At the current rate, the disk of {{ $labels.instance }} will be full within 4 hours."

      # Any idle socket, such as a port probe, causes a handshake timeout, so that limit is left out.
      - alert: TarryMQLimitHit
        expr: increase(tarrymq_limit_hits_total{limit!="handshake_timeout"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Clients of {{ $labels.instance }} have exceeded the limit {{ $labels.limit }}."

      - alert: TarryMQLoginFailures
        expr: rate(tarrymq_auth_attempts_failed_total[5m]) * 60 > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "More than 10 {{ $labels.protocol }} logins a minute are failing at {{ $labels.instance }}."

  - name: tarrymq-queues
    rules:
      # The broker judges its queues, exchanges, links and schedules by what is usual for each. This rule fires for exactly
      # what is red in its overview, apart from the alarms and the cluster, which have rules of their own.
      - alert: TarryMQNeedsAction
        expr: tarrymq_needs_action{kind!~"alarm|cluster"} > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ or $labels.queue $labels.name $labels.instance }} needs action ({{ $labels.kind }}). Run tarrymqctl top to see why."

      - alert: TarryMQRetriesLate
        expr: histogram_quantile(0.99, rate(tarrymq_retry_lag_seconds_bucket[5m])) > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Retries of {{ or $labels.queue $labels.instance }} return more than 5 seconds after their due time."

  - name: tarrymq-streams
    rules:
      # Only /metrics/per-object has this series.
      - alert: TarryMQStreamReaderBehind
        expr: tarrymq_stream_reader_lag > 10000 and deriv(tarrymq_stream_reader_lag[15m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.reader }} is {{ $value }} messages behind the stream {{ $labels.queue }}, and its lag is growing."

  - name: tarrymq-links
    rules:
      # The sum on /metrics falls when a link is deleted, which increase() would take for new refusals.
      - alert: TarryMQLinkRefused
        expr: delta(tarrymq_link_refused_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The target of a link of {{ or $labels.link $labels.instance }} has refused messages for good."

      - alert: TarryMQLinkStuck
        expr: |
          tarrymq_link_messages_pending > 0
          and changes(tarrymq_link_forwarded_total[10m]) == 0
          and avg_over_time(tarrymq_link_holding[5m]) <= 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A link of {{ or $labels.link $labels.instance }} has {{ $value }} pending messages and moves none."

  # A single node has none of these metrics. The rules expect that the job scrapes the metrics_port of every node.
  # The labels namespace and service tell clusters apart in Kubernetes. Elsewhere, give the targets a label named cluster.
  - name: tarrymq-cluster
    rules:
      - alert: TarryMQClusterNotConfirming
        expr: max by (job, cluster, namespace, service) (tarrymq_cluster_confirming) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The cluster cannot confirm messages, because it has no leader, too few nodes are in sync, or the leader's disk fails."

      - alert: TarryMQClusterNeedsRecovery
        expr: tarrymq_cluster_waiting == 1 and tarrymq_cluster_confirming == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The leader at {{ $labels.instance }} still confirms, but etcd has lost the state that a failover needs."

      # The time stays at 0 while a copy advances. These four rules have the limits of GET /api/attention.
      - alert: TarryMQClusterNodeNotInSync
        expr: max by (job, cluster, namespace, service, node) (tarrymq_cluster_follower_stalled_seconds) >= 60
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} is down or does not catch up, so it cannot take over from the leader."

      - alert: TarryMQClusterNodeTrouble
        expr: max by (job, cluster, namespace, service, node) (tarrymq_cluster_node_trouble) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} has a problem, which tarrymqctl cluster status names."

      - alert: TarryMQClusterClocksDisagree
        expr: max by (job, cluster, namespace, service) (abs(tarrymq_cluster_follower_clock_ahead_seconds)) >= 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The nodes' clocks are {{ $value | humanizeDuration }} apart, so a change of leader would shift planned jobs and schedules."

      - alert: TarryMQClusterUpgradeUnfinished
        expr: max by (job, cluster, namespace, service) (tarrymq_cluster_upgradable_seconds) >= 86400
        labels: {severity: warning}
        annotations:
          summary: "All nodes were upgraded over a day ago, but nobody has run tarrymqctl cluster finish-upgrade."

      # A follower that is still copying lags by design, and no confirm waits for it.
      - alert: TarryMQClusterFollowerSlow
        expr: tarrymq_cluster_follower_lag_seconds > 1 and tarrymq_cluster_follower_in_sync == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.node }} lags by more than a second and delays all confirms."

      - alert: TarryMQClusterEtcdUnreachable
        expr: tarrymq_cluster_etcd_reachable == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The node at {{ $labels.instance }} cannot reach etcd, which every failover needs."

      - alert: TarryMQClusterEtcdAlarm
        expr: max by (job, cluster, namespace, service) (tarrymq_cluster_etcd_alarms) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "etcd has an alarm and refuses writes, so the next failure or restart of a node stops the cluster."

      - alert: TarryMQClusterEtcdMemberDown
        expr: min by (job, cluster, namespace, service, member, url) (tarrymq_cluster_etcd_member_up) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The etcd member {{ $labels.member }} at {{ $labels.url }} is down."

      - alert: TarryMQClusterEtcdHasTwoMembers
        expr: max by (job, cluster, namespace, service) (tarrymq_cluster_etcd_members) == 2
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "etcd has two members, so the loss of either one stops it."

      # etcd's default quota is 2 GiB.
      - alert: TarryMQClusterEtcdFilling
        expr: max by (job, cluster, namespace, service) (tarrymq_cluster_etcd_size_bytes) > 1.5 * 1024 * 1024 * 1024
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "etcd's database has reached {{ $value | humanize1024 }}B and will soon be full."

      # A rolling upgrade of three nodes takes up to three elections.
      - alert: TarryMQClusterLeaderUnstable
        expr: max by (job, cluster, namespace, service) (tarrymq_cluster_epoch) - max by (job, cluster, namespace, service) (tarrymq_cluster_epoch offset 30m) > 3
        labels: {severity: warning}
        annotations:
          summary: "The cluster has elected a leader {{ $value }} times in 30 minutes."
