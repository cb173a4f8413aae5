# Prometheus alert rules for TarryMQ. docs/monitoring.md says what to do about each alert.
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
      # A queue's counter for a reason appears with its first message, and increase() misses that step. The second half of
      # the next two rules catches it. It requires an earlier scrape, so that a new Prometheus does not report old counts.
      #
      # Expiry and length limits usually drop messages on purpose, so those reasons are left out.
      - alert: TarryMQMessagesDropped
        expr: |
          increase(tarrymq_dropped_total{reason!~"expired|maxlen"}[10m]) > 0
          or (
            tarrymq_dropped_total{reason!~"expired|maxlen"} > 0
            unless tarrymq_dropped_total offset 10m
            and on (job, cluster, namespace, service, instance) tarrymq_uptime_seconds offset 10m
          )
        labels: {severity: critical}
        annotations:
          summary: "Failed messages of {{ or $labels.queue $labels.instance }} were dropped because no dead-letter queue took them."

      - alert: TarryMQRetriesExhausted
        expr: |
          increase(tarrymq_dead_lettered_total{reason=~"delivery_limit|max_age"}[10m]) > 0
          or (
            tarrymq_dead_lettered_total{reason=~"delivery_limit|max_age"} > 0
            unless tarrymq_dead_lettered_total offset 10m
            and on (job, cluster, namespace, service, instance) tarrymq_uptime_seconds offset 10m
          )
        labels: {severity: warning}
        annotations:
          summary: "Messages of {{ or $labels.queue $labels.instance }} have used up their retries and were dead-lettered."

      - alert: TarryMQTrashNotEmpty
        expr: tarrymq_trash_messages > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} dropped messages of {{ or $labels.queue $labels.instance }} are in the trash, which keeps them for a limited time."

      # The second half catches a counter that is above zero when it first appears.
      - alert: TarryMQMessagesLost
        expr: |
          increase(tarrymq_trash_lost_total[10m]) > 0
          or (
            tarrymq_trash_lost_total > 0
            unless tarrymq_trash_lost_total offset 10m
            and on (job, cluster, namespace, service, instance) tarrymq_uptime_seconds offset 10m
          )
        labels: {severity: critical}
        annotations:
          summary: "Dropped messages of {{ or $labels.queue $labels.instance }} are lost because the trash could not keep them."

      # Dead letters in transit count too, so a busy queue may never reach zero. Its dead letters keep leaving, however.
      - alert: TarryMQDeadLettersHeld
        expr: tarrymq_queue_messages_dead_lettering > 0 and resets(tarrymq_queue_messages_dead_lettering[10m]) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} dead letters of {{ or $labels.queue $labels.instance }} are held because no queue takes them."

      - alert: TarryMQRetryRateHigh
        expr: rate(tarrymq_retries_scheduled_total[5m]) / rate(tarrymq_queue_delivered_total[5m]) > 0.25
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Consumers of {{ or $labels.queue $labels.instance }} reject {{ $value | humanizePercentage }} of their deliveries."

      - alert: TarryMQRetriesLate
        expr: histogram_quantile(0.99, rate(tarrymq_retry_lag_seconds_bucket[5m])) > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Retries of {{ or $labels.queue $labels.instance }} return more than 5 seconds after their due time."

      - alert: TarryMQBreakerOpen
        expr: tarrymq_queue_breaker_open > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Only probes leave {{ or $labels.queue $labels.instance }}, because its breaker has been open for 15 minutes."

      - alert: TarryMQGroupBreakersOpen
        expr: tarrymq_queue_groups_breaker_open > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The breakers of {{ $value }} groups of {{ or $labels.queue $labels.instance }} are open."

      - alert: TarryMQGroupsHalted
        expr: tarrymq_queue_messages_halted > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} messages of {{ or $labels.queue $labels.instance }} are halted and wait for an operator."

      - alert: TarryMQQueuePaused
        expr: tarrymq_queue_paused > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Deliveries of {{ or $labels.queue $labels.instance }} have been paused for an hour."

      # Dead-letter queues often have no consumers by design, so the rule covers only queues that recently had one.
      - alert: TarryMQConsumersGone
        expr: |
          tarrymq_queue_messages_ready > 0
          and tarrymq_queue_consumers == 0
          and max_over_time(tarrymq_queue_consumers[1d]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Messages are ready in {{ or $labels.queue $labels.instance }}, but its consumers are gone."

      - alert: TarryMQConsumersStuck
        expr: |
          tarrymq_queue_messages_unacked > 0
          and increase(tarrymq_queue_acknowledged_total[15m]) == 0
          and increase(tarrymq_queue_rejected_total[15m]) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Consumers of {{ or $labels.queue $labels.instance }} hold messages but do not acknowledge or reject any."

      # Only /metrics/per-object can tell a dead-letter queue from one that has consumers.
      - alert: TarryMQBacklogOld
        expr: |
          tarrymq_queue_oldest_ready_age_seconds{queue!=""} > 3600
          and tarrymq_queue_consumers > 0
          and tarrymq_queue_messages_deliverable > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A message of {{ $labels.queue }} has waited for {{ $value | humanizeDuration }}, and its consumers are all busy."

      - alert: TarryMQBacklogGrowing
        expr: tarrymq_queue_messages_ready > 10000 and deriv(tarrymq_queue_messages_ready[15m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The backlog of {{ or $labels.queue $labels.instance }} has reached {{ $value }} messages and is growing."

  - name: tarrymq-streams
    rules:
      - alert: TarryMQStreamReaderOvertaken
        expr: increase(tarrymq_stream_overtaken_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Retention has dropped messages of {{ or $labels.queue $labels.instance }} before a reader had them."

      # Only /metrics/per-object has this series.
      - alert: TarryMQStreamReaderBehind
        expr: tarrymq_stream_reader_lag > 10000 and deriv(tarrymq_stream_reader_lag[15m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.reader }} is {{ $value }} messages behind the stream {{ $labels.queue }}, and its lag is growing."

  - name: tarrymq-links
    rules:
      - alert: TarryMQLinkDown
        expr: tarrymq_link_down > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A link of {{ or $labels.link $labels.instance }} has been down for 5 minutes."

      # A link stops holding for a moment at each new attempt.
      - alert: TarryMQLinkHolding
        expr: avg_over_time(tarrymq_link_holding[5m]) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A link of {{ or $labels.link $labels.instance }} holds messages that its target does not take."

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
