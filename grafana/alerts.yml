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
          summary: "{{ $labels.instance }} does not respond"
          description: "A cluster of three nodes keeps running with two. It stops if a second node fails."
      - alert: HoldfastNotServing
        expr: holdfast_serving == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} serves no clients"
          description: "The node has no lease, because it cannot reach a majority or has just started. Its /readyz gives the reason."
      - alert: HoldfastNoLeader
        expr: max by (partition) (holdfast_partition_leader) == 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "partition {{ $labels.partition }} has no leader"
          description: "The partition's topics accept no messages until a majority of its replicas is reachable."
      - alert: HoldfastGroupsWithoutLeader
        expr: min by (group) (holdfast_groups_without_leader) > 0
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} {{ $labels.group }} groups have no leader on any node"
          description: "Clients of a session group without a leader cannot connect. If the meta group has no leader, leases expire."
      - alert: HoldfastNodesApart
        expr: holdfast_peer_up == 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not connected to node {{ $labels.peer }}"
          description: "Either that node or the network between the two nodes is down."
      - alert: HoldfastLinkSaturated
        expr: holdfast_peer_saturated == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the link from {{ $labels.instance }} to node {{ $labels.peer }} is saturated"
          description: "Messages are queuing for the link. `holdfast status` shows its rate. Publish less, or add bandwidth."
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
          description: "A disk or the network is slow at times, or a node keeps restarting. Acknowledgements pause at each change."
      - alert: HoldfastReplicaBehind
        expr: max by (partition) (holdfast_partition_replica_lag_entries) > 10000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a replica of partition {{ $labels.partition }} lags by {{ $value }} entries"
          description: "Until the replica has caught up, one more failure may stop the partition."
      - alert: HoldfastNotApplied
        expr: max by (instance) (holdfast_partition_lag_entries) > 10000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is slow to apply committed entries"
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
          description: "Check its disk. The node exits after storage.stall_timeout."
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
          summary: "a certificate in {{ $labels.file }} of {{ $labels.instance }} expires in less than 14 days"
          description: "Replace the file; the node reads it without a restart."
      - alert: HoldfastBacklogNearLimit
        expr: holdfast_retention_hard_limit_ratio >= 0.5
        labels: {severity: warning}
        annotations:
          summary: "undelivered messages fill half of retention.hard_bytes in a partition that {{ $labels.instance }} leads"
          description: "At the limit the oldest are deleted. `holdfast status` names the sessions."
      - alert: HoldfastGapOfRetention
        expr: sum(rate(holdfast_messages_dropped_total{reason="retention_gap"}[5m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "an offline subscriber lost messages to retention.hard_bytes"
          description: "Its backlog was larger than what a partition may keep."
      - alert: HoldfastEntriesLost
        expr: holdfast_log_lost_entries_total > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has lost {{ $value }} entries of the log"
          description: "They are damaged on every replica, so their messages are lost. Check the disks."
      - alert: HoldfastDropped
        expr: sum by (instance, reason) (rate(holdfast_messages_dropped_total{reason!~"expired|retention_gap"}[5m])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops {{ $value | humanize }} messages per second ({{ $labels.reason }})"
          description: "These are QoS 0 messages whose receiver is too slow or unavailable, or messages that are too large for a client."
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
          description: "The group's lag exceeds backlog_max or backlog_age of the view. `holdfast group show` shows the lag."
      - alert: HoldfastIntegrationUndelivered
        expr: sum by (integration, result) (rate(holdfast_integration_messages_total{result=~"dead_letter|lost"}[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "the integration {{ $labels.integration }} has given up on messages ({{ $labels.result }})"
          description: "The target refused them, or the backlog exceeded its limit."
      - alert: HoldfastSharedMembersAbsent
        expr: max by (job) (holdfast_findings{code="shared_members_absent"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "messages wait for a shared subscription that has no connected member"
          description: "`holdfast status` and the overview of the console name it."
      - alert: HoldfastSharedBacklogOld
        expr: max by (job) (holdfast_findings{code="shared_backlog_old"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "a message of a shared subscription has waited for too long"
          description: "`holdfast status` and the overview of the console name it."
      - alert: HoldfastSharedMemberSlow
        expr: max by (job) (holdfast_findings{code="shared_member_slow"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "a member of a shared subscription holds the others up"
          description: "`holdfast status` and the overview of the console name it."
      - alert: HoldfastSharedMessageFailing
        expr: max by (job) (holdfast_findings{code="shared_message_failing"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "a message keeps coming back from the members of a shared subscription"
          description: "`holdfast status` and the overview of the console name it."
      - alert: HoldfastSharedDeadLetters
        expr: sum by (job) (rate(holdfast_shared_dead_letters_total[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "a shared subscription has new dead letters"
          description: "`holdfast status` and the overview of the console name it."
      - alert: HoldfastDelayedOverdue
        expr: max by (job) (holdfast_delayed_overdue_seconds) > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "a delayed message is more than a minute late"
          description: "`holdfast status` shows whether a disk is full or a group has no leader."
      - alert: HoldfastBacklogGrowing
        expr: max by (job) (holdfast_findings{code="backlog_growing"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "a durable session has a large and growing backlog"
          description: "`holdfast status` and the overview of the console name the client."
      - alert: HoldfastClientIdConflict
        expr: max by (job) (holdfast_findings{code="client_id_conflict"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "two devices keep taking a client id from each other"
          description: "`holdfast status` and the overview of the console name the client."
      - alert: HoldfastClientReconnecting
        expr: max by (job) (holdfast_findings{code="client_reconnecting"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "a client keeps reconnecting"
          description: "`holdfast status` and the overview of the console name the client."
      - alert: HoldfastFilesNearlyOut
        expr: holdfast_process_open_fds / holdfast_process_max_fds > 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is close to its limit of open files"
          description: "Each connection needs a file descriptor. At the limit, the node accepts no new connections."
