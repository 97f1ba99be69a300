# Alert rules for Prometheus, named in prometheus.yml. Check them with: promtool check rules alerts.yml
groups:
  - name: holdfast
    rules:
      # The job of the ServiceMonitor is the name of its service.
      - alert: HoldfastNodeDown
        expr: up{job=~"holdfast(-nodes)?"} == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "Two of three nodes go on; a second one that fails stops the cluster."
      - alert: HoldfastNotServing
        expr: holdfast_serving == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} serves no clients"
          description: "It has no lease: it cannot reach a majority, or has just started. /readyz of the node says why."
      - alert: HoldfastNoLeader
        expr: max by (partition) (holdfast_partition_leader) == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "partition {{ $labels.partition }} has no leader"
          description: "Its topics take no messages until a majority of its replicas is there."
      - alert: HoldfastGroupsWithoutLeader
        expr: min by (group) (holdfast_groups_without_leader) > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} {{ $labels.group }} groups have no leader on any node"
          description: "Without a session group its clients cannot connect; without the meta group leases end."
      - alert: HoldfastNodesApart
        expr: holdfast_peer_up == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not connected to node {{ $labels.peer }}"
          description: "The node is down, or the network between the two is."
      - alert: HoldfastLinkSaturated
        expr: holdfast_peer_saturated == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the link from {{ $labels.instance }} to node {{ $labels.peer }} is saturated"
          description: "Messages wait for it. `holdfast status` gives its rate. Publish less, or add bandwidth."
      - alert: HoldfastLinkLossy
        expr: holdfast_peer_lossy == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the link from {{ $labels.instance }} to node {{ $labels.peer }} loses packets"
          description: "Lost packets delay acknowledgements. Check the network between the nodes, and its limits for UDP."
      - alert: HoldfastCatchingUp
        expr: holdfast_catch_up_bytes > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is catching up, with {{ $value | humanize1024 }}B left"
          description: "Stop no other node until it has caught up. `holdfast status` estimates the time."
      - alert: HoldfastLeadersRestless
        expr: max by (group) (increase(holdfast_leader_changes_total[10m])) > 100
        labels: {severity: warning}
        annotations:
          summary: "leaders of {{ $labels.group }} groups change often"
          description: "A disk or the network is slow at times, or a node restarts. Acknowledgements pause at each change."
      - alert: HoldfastReplicaBehind
        expr: max by (partition) (holdfast_partition_replica_lag_entries) > 10000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a replica of partition {{ $labels.partition }} lacks {{ $value }} entries"
          description: "Until it has them one more failure may stop the partition."
      - alert: HoldfastNotApplied
        expr: max by (instance) (holdfast_partition_lag_entries) > 10000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not keep up with applying"
          description: "Its subscribers get their messages late."
      - alert: HoldfastDiskNearlyFull
        expr: holdfast_storage_free_bytes < 2147483648
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of disk left"
          description: "Below storage.reserve_bytes this node stores no new messages."
      - alert: HoldfastSyncSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(holdfast_fsync_seconds_bucket[5m]))) > 0.1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "syncs of {{ $labels.instance }} take {{ $value | humanizeDuration }} at the 99th percentile"
          description: "Every acknowledgement waits for a sync on a majority of the nodes."
      - alert: HoldfastStalled
        expr: holdfast_stall_seconds > 6
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has been stalled for {{ $value | humanizeDuration }}"
          description: "Check its disk. The node ends by itself after storage.stall_timeout."
      - alert: HoldfastMemoryLow
        expr: holdfast_memory_low == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is near its memory limit"
          description: "The cluster refuses new durable sessions, subscriptions and retained messages."
      - alert: HoldfastCertificateEnds
        expr: holdfast_certificate_end_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "a certificate in {{ $labels.file }} of {{ $labels.instance }} has less than 14 days left"
          description: "Replace the file; the node reads it without a restart."
      - alert: HoldfastGapOfRetention
        expr: sum(rate(holdfast_messages_dropped_total{reason="retention_gap"}[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "an absent subscriber lost messages to retention.hard_bytes"
          description: "Its backlog was larger than what a partition may keep."
      - alert: HoldfastEntriesLost
        expr: holdfast_log_lost_entries_total > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has given up {{ $value }} entries of the log"
          description: "They are damaged on every replica, so their messages are lost. Check the disks."
      - alert: HoldfastDropped
        expr: sum by (instance, reason) (rate(holdfast_messages_dropped_total{reason!~"expired|retention_gap"}[5m])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops {{ $value | humanize }} messages a second ({{ $labels.reason }})"
          description: "QoS 0 for who is too slow or not there, or messages that are too large for a client."
      - alert: HoldfastIntegrationFailing
        expr: max by (integration) (holdfast_integration_state{state=~"retrying|misconfigured"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the integration {{ $labels.integration }} cannot deliver"
          description: "Its messages wait in the log. `holdfast integration status` gives the reason."
      - alert: HoldfastConsumerGroupLost
        expr: sum by (group, view) (rate(holdfast_kafka_group_lost_total[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "the Kafka consumer group {{ $labels.group }} loses messages of the view {{ $labels.view }}"
          description: "It is beyond backlog_max or backlog_age of the view. `holdfast group show` gives its lag."
      - alert: HoldfastIntegrationUndelivered
        expr: sum by (integration, result) (rate(holdfast_integration_messages_total{result=~"dead_letter|lost"}[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "the integration {{ $labels.integration }} has given up messages ({{ $labels.result }})"
          description: "The target refused them, or the backlog exceeded its limit."
      - alert: HoldfastFilesNearlyOut
        expr: holdfast_process_open_fds / holdfast_process_max_fds > 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} may open few more files"
          description: "Each connection needs one; beyond the limit no connection is accepted."
